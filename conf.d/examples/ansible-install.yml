# Installs a cluster and its services: docs/2-setup/install.md. The nodes need no ssh to each other.
#     ansible-playbook -i n1,n2 ansible-install.yml -e cluster_dir=$PWD/shop
# The folder cluster_dir has:
#     packages/   opensvc-hb and opensvc-hb-agent, as .deb or .rpm
#     hb/         nodes and monitor; hb.conf, conf.d/ and password files if you need them
#     services/   SVC.env or SVC.conf for each service
#     files/      optional: start scripts and other files; files/srv/web/launcher becomes /srv/web/launcher
- name: Install a cluster and its services
  hosts: "{{ cluster_hosts | default('all') }}"
  become: true
  any_errors_fatal: true
  vars:
    suffix: "{{ 'deb' if ansible_facts.pkg_mgr == 'apt' else 'rpm' }}"
    package_files: "{{ query('fileglob', cluster_dir ~ '/packages/*.' ~ suffix) | sort }}"
    package_copies: "{{ package_files | map('basename') | map('regex_replace', '^', '/var/cache/opensvc-hb/') | list }}"
    service_files: "{{ query('fileglob', cluster_dir ~ '/services/*.env', cluster_dir ~ '/services/*.conf') | sort }}"
    service_names: "{{ service_files | map('basename') | map('splitext') | map('first') | list }}"

  tasks:
    - name: Check the folder
      ansible.builtin.assert:
        that:
          - cluster_dir is defined and cluster_dir is abs
          - (cluster_dir ~ '/hb/nodes') is file and (cluster_dir ~ '/hb/monitor') is file
          - package_files | length > 0
        fail_msg: "-e cluster_dir=/FOLDER must name a folder with hb/nodes, hb/monitor and packages/"
        quiet: true

    # Otherwise a run on a new node alone would make a second key.
    - name: Check that all nodes take part
      ansible.builtin.assert:
        that: listed | difference(present) | length == 0
        fail_msg: "hb/nodes lists {{ listed | join(' ') }}, but this run has only {{ present | join(' ') }}"
        quiet: true
      vars:
        listed: "{{ (lookup('file', cluster_dir ~ '/hb/nodes') | regex_replace('#.*', '') | lower).split() }}"
        present: "{{ ansible_play_hosts | map('extract', hostvars, ['ansible_facts', 'nodename']) | map('lower') | list }}"

    - name: Copy the packages
      ansible.builtin.copy:
        src: "{{ item }}"
        dest: /var/cache/opensvc-hb/
        mode: "0644"
      loop: "{{ package_files }}"

    - name: Install the packages with apt
      ansible.builtin.command:
        argv: "{{ ['apt-get', 'install', '--yes', '--no-remove'] + package_copies }}"
      environment:
        DEBIAN_FRONTEND: noninteractive
        LC_ALL: C
      register: apt
      changed_when: "'Setting up' in apt.stdout"
      when: suffix == 'deb'

    - name: Install the packages with dnf
      ansible.builtin.dnf:
        name: "{{ package_copies }}"
        disable_gpg_check: true
      when: suffix == 'rpm'

    - name: Look for the key
      ansible.builtin.stat:
        path: /etc/opensvc/hb/key
      register: key_file

    - name: Find the nodes that have a key
      ansible.builtin.set_fact:
        key_owners: "{{ ansible_play_hosts | map('extract', hostvars) | selectattr('key_file.stat.exists') | map(attribute='inventory_hostname') | list }}"

    - name: Refuse to choose between different keys
      ansible.builtin.assert:
        that: key_owners | map('extract', hostvars, ['key_file', 'stat', 'checksum']) | unique | list | length <= 1
        fail_msg: "/etc/opensvc/hb/key differs between {{ key_owners | join(' and ') }}: copy the right one to all nodes"
        quiet: true

    - name: Make the key
      ansible.builtin.command:
        cmd: hbmgr keygen
        creates: /etc/opensvc/hb/key
      run_once: true
      when: key_owners | length == 0

    - name: Read the key
      ansible.builtin.slurp:
        src: /etc/opensvc/hb/key
      delegate_to: "{{ (key_owners + ansible_play_hosts) | first }}"
      run_once: true
      register: key
      no_log: true

    - name: Give the key to the nodes that have none
      ansible.builtin.copy:
        content: "{{ key.content | b64decode }}"
        dest: /etc/opensvc/hb/key
        mode: "0600"
        force: false
      no_log: true

    - name: Copy start scripts and other files
      ansible.builtin.copy:
        src: "{{ cluster_dir }}/files/"
        dest: /
        mode: preserve
      when: (cluster_dir ~ '/files') is directory

    - name: Copy the cluster's files
      ansible.builtin.copy:
        src: "{{ cluster_dir }}/hb/"
        dest: /etc/opensvc/hb/
        mode: preserve
      diff: false
      register: cluster_copy

    - name: Copy the services' files
      ansible.builtin.copy:
        src: "{{ item }}"
        dest: /etc/opensvc/
        mode: preserve
      diff: false
      loop: "{{ service_files }}"
      register: service_copy

    - name: Check the files
      ansible.builtin.command: hbmgr config check
      changed_when: false

    - name: Start the daemon
      ansible.builtin.systemd:
        name: opensvc-hb
        enabled: true
        state: started

    # Also without a change, because an earlier run may have ended between the copy and the reload.
    - name: Have the daemon read its files
      ansible.builtin.command: hbmgr reload
      changed_when: cluster_copy is changed or service_copy is changed

    - name: Wait until the nodes hear each other, and have the same files
      ansible.builtin.command: hbmgr status --format json
      register: status
      changed_when: false
      retries: 30
      delay: 2
      until: >-
        status.rc == 0
        and (status.stdout | from_json).peers.values() | rejectattr('liveness', 'eq', 'alive') | list == []
        and (status.stdout | from_json).peers.values() | rejectattr('same_configuration') | list == []

    # A service that an operator has turned off or holds has a target, and stays as it is.
    - name: Start the services that have no target yet
      ansible.builtin.command:
        argv: [hbmgr, "on", "{{ item.service }}", --reason, installed by Ansible]
      loop: "{{ (status.stdout | from_json).services.values() | list }}"
      loop_control:
        label: "{{ item.service }}"
      when:
        - item.service in service_names
        - item.wish is none
        - item.nodes[0] == (status.stdout | from_json).node
      changed_when: true
