"""The actions that agents 1.8 and 2.1 accept, and of the options of those that move a service."""

ACTIONS_OF = {
    "1.8": """
        boot collector_ack_action collector_ack_unavailability collector_alerts collector_asset
        collector_checks collector_create_tag collector_disks collector_events collector_list_actions
        collector_list_tags collector_list_unavailability_ack collector_log collector_networks
        collector_show_actions collector_show_tags collector_tag collector_untag compliance_attach
        compliance_attach_moduleset compliance_attach_ruleset compliance_auto compliance_check
        compliance_detach compliance_detach_moduleset compliance_detach_ruleset compliance_env
        compliance_fix compliance_fixable compliance_list_moduleset compliance_list_ruleset
        compliance_show_moduleset compliance_show_ruleset compliance_show_status create delete disable
        dns_update docker edit_config enable freeze frozen get logs ls migrate pg_freeze pg_kill pg_thaw
        postsync presync print_config print_config_mtime print_devlist print_disklist print_resource_status
        print_schedule print_status provision prstart prstatus prstop pull push push_resinfo
        push_service_status resource_monitor restart resync run scheduler set shutdown start startapp
        startcontainer startdisk startfs startip startshare startstandby status stonith stop stopapp
        stopcontainer stopdisk stopfs stopip stopshare switch sync_all sync_break sync_drp sync_establish
        sync_full sync_nodes sync_quiesce sync_restore sync_resume sync_resync sync_revert sync_split
        sync_update sync_verify thaw toc unprovision unset update validate_config
    """,
    "2.1": """
        abort boot clear collector_ack_action collector_ack_unavailability collector_alerts collector_asset
        collector_checks collector_disks collector_events collector_list_actions
        collector_list_unavailability_ack collector_log collector_networks collector_show_actions
        collector_tag_attach collector_tag_create collector_tag_detach collector_tag_list collector_tag_show
        compliance_attach compliance_auto compliance_check compliance_detach compliance_env compliance_fix
        compliance_fixable compliance_list_moduleset compliance_list_ruleset compliance_show_moduleset
        compliance_show_ruleset compliance_show_status create delete deploy disable dns_update docker
        edit_config enable enter eval freeze frozen get giveback install_data logs ls migrate monitor move
        oci pg_freeze pg_kill pg_pids pg_remove pg_stats pg_thaw pg_update podman postsync presync
        print_base_devs print_config print_config_mtime print_devs print_exposed_devs print_resinfo
        print_resource_status print_schedule print_status print_sub_devs provision prstatus pull purge
        push_config push_encap_config push_resinfo push_status resource_monitor restart resync run scale set
        set_provisioned set_unprovisioned shutdown snooze start startstandby status stop support switch
        sync_all sync_break sync_drp sync_establish sync_full sync_nodes sync_quiesce sync_restore
        sync_resume sync_resync sync_revert sync_split sync_update sync_verify takeover thaw toc unprovision
        unset unsnooze update validate_config
    """,
}
OPTIONS = {
    "1.8": """
        destination_node disable_rollback dry_run force ignore_affinity master rid slave slaves subsets tags
    """,
    "2.1": """
        disable_rollback dry_run force interval master nolock rid slave slaves stats subsets tags time to
        upto wait watch
    """,
}
