# Upgrades and reboots one node after the other, while the other nodes run the services: docs/2-setup/install.md.
#     ansible-playbook -i n1,n2 ansible-patch-day.yml
# A node without upgrades is skipped. After a failure the node stays in maintenance mode, and the next run continues there.
- name: Patch one node after the other
  hosts: "{{ cluster_hosts | default('all') }}"
  become: true
  serial: 1
  any_errors_fatal: true
  vars:
    reason: patch day by Ansible
    reboot_after_upgrade: true
    require_well: true
    verdict: "{{ (before.stdout | from_json).verdict | default({'level': 'unknown', 'text': 'the release is older'}) }}"
    is_apt: "{{ ansible_facts.pkg_mgr == 'apt' }}"
    standby: "{{ (before.stdout | from_json).standby.get((before.stdout | from_json).node) }}"
    is_interrupted: "{{ standby is mapping and standby.why == reason }}"

  tasks:
    - name: Read the status
      ansible.builtin.command: hbmgr status --format json
      register: before
      changed_when: false
      check_mode: false

    - name: Refresh apt's lists
      ansible.builtin.apt:
        update_cache: true
      changed_when: false
      when: is_apt

    - name: Ask apt for upgrades
      ansible.builtin.apt:
        upgrade: safe
      check_mode: true
      register: apt_upgrades
      when: is_apt

    - name: Ask dnf for upgrades
      ansible.builtin.dnf:
        name: "*"
        state: latest
        update_cache: true
      check_mode: true
      register: dnf_upgrades
      when: not is_apt

    - name: Patch this node
      when: apt_upgrades is changed or dnf_upgrades is changed or is_interrupted
      block:
        - name: Refuse to begin while there is an alarm
          ansible.builtin.command: hbmgr status --exit-code
          changed_when: false
          when: not is_interrupted

        # The first upgrade makes the nodes differ, so only the first node can demand that nothing is unknown.
        - name: Refuse to begin unless a power cut would be survived
          ansible.builtin.assert:
            that: verdict.level == 'well' or (verdict.level == 'chosen' and standby is mapping)
            fail_msg: "{{ verdict.text }}: see hbmgr status, or add -e require_well=false"
          when: require_well | bool and not is_interrupted and inventory_hostname == ansible_play_hosts_all[0]

        # If an operator has put the node into maintenance mode, that order stays.
        - name: Move the services away
          ansible.builtin.command:
            argv: "{{ ['hbmgr', 'standby'] + ([] if standby is mapping else ['--reason', reason]) }}"
          changed_when: standby is not mapping

        - name: Upgrade with apt
          ansible.builtin.apt:
            upgrade: safe
          when: is_apt

        - name: Upgrade with dnf
          ansible.builtin.dnf:
            name: "*"
            state: latest
          when: not is_apt

        - name: Reboot
          ansible.builtin.reboot:
            boot_time_command: systemctl show --property UserspaceTimestamp
            reboot_timeout: 1800
          when: reboot_after_upgrade | bool

        - name: Wait until the node has joined the cluster without an alarm
          ansible.builtin.command: hbmgr status --exit-code --format json
          register: after
          changed_when: false
          retries: 60
          delay: 3
          until: >-
            after.rc == 0
            and (after.stdout | from_json).peers.values() | selectattr('liveness', 'eq', 'alive') | list != []

        - name: Check that this node could take the services over
          ansible.builtin.command: hbmgr check
          changed_when: false

        - name: Bring the node online
          ansible.builtin.command:
            argv: [hbmgr, online, --reason, "{{ reason }}"]
          changed_when: true
          when: standby is not mapping or is_interrupted
