<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>OpenSVC status page</short>
  <description>The page of hbmgr web.</description>
  <port protocol="tcp" port="8480"/>
</service>
