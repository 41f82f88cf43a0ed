# Installs or updates the nodes, one at a time. README.md beside this file has the steps.
# It overwrites the nodes' settings, secrets and identities with those in ticketing-cluster/nodes.

- name: Install the nodes
  hosts: all
  become: true
  gather_facts: false
  serial: 1
  tasks:
    - name: See whether the node is ready
      ansible.builtin.command: ticketing health
      register: health
      changed_when: false
      failed_when: false

    # To repair a node that is down, run the play with `--limit` for that node.
    - name: Check that the cluster can spare it
      ansible.builtin.command: ticketing status
      when: health.rc == 0
      register: status
      until: status.rc == 0
      retries: 12
      changed_when: false

    - name: Copy the package
      ansible.builtin.copy: {src: ticketing.deb, dest: /var/cache/ticketing.deb, mode: "0644"}

    # An upgrade restarts the node.
    - name: Install the package
      ansible.builtin.apt: {deb: /var/cache/ticketing.deb}

    # The unit sets these two modes at each start, so any others would be a change in every run.
    - name: Protect the secrets
      ansible.builtin.file: {path: /etc/ticketing, state: directory, mode: "0700"}

    - name: Copy the node's folder
      ansible.builtin.copy:
        src: ticketing-cluster/nodes/{{ inventory_hostname }}/
        dest: /etc/ticketing/node/
        mode: "0644"
        directory_mode: "0755"
      diff: false
      register: folder

    - name: Check the settings
      ansible.builtin.command: ticketing config check
      changed_when: false

    - name: Start the node, or restart it with new settings
      ansible.builtin.systemd:
        name: ticketing
        enabled: true
        state: "{{ 'restarted' if folder is changed else 'started' }}"

    - name: Wait until it is ready again
      ansible.builtin.command: ticketing health
      when: health.rc == 0
      register: again
      until: again.rc == 0
      retries: 60
      delay: 2
      changed_when: false

# The first node forms the cluster, and each node remembers it. After a loss of all data, this fails.
- name: Form the cluster, once
  hosts: all
  become: true
  gather_facts: false
  order: sorted
  serial: 1
  tasks:
    - name: Bootstrap
      ansible.builtin.command: ticketing bootstrap --json
      register: bootstrap
      changed_when: bootstrap.rc == 0 and (bootstrap.stdout | from_json).created
