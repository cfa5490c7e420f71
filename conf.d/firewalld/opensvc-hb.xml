<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>OpenSVC heartbeats</short>
  <description>Heartbeats between the nodes of an opensvc-hb cluster, on the ports that hbmgr setup chooses for up to eight nodes. IGMP keeps multicast heartbeats flowing through a switch. The TCP ports are those of the first ten disks that hbmgr add replicates with DRBD.</description>
  <port protocol="udp" port="5010-5017"/>
  <port protocol="tcp" port="7789-7798"/>
  <protocol value="igmp"/>
</service>
