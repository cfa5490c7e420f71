<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>OpenSVC heartbeats</short>
  <description>Heartbeats between the nodes of an opensvc-hb cluster, on the ports that hbmgr setup chooses for up to eight nodes. IGMP keeps multicast heartbeats flowing through a switch.</description>
  <port protocol="udp" port="5010-5017"/>
  <protocol value="igmp"/>
</service>
