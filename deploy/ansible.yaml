# Installs or updates the nodes, one at a time. README.md beside this file has the steps.
# It overwrites the nodes' settings, secrets and identities with those in ticketing-cluster/nodes.

- name: Install the nodes
  hosts: all
  become: true
  gather_facts: false
  serial: 1
  tags: always
  tasks:
    - name: See whether the node is ready
      ansible.builtin.command: ticketing health
      register: health
      changed_when: false
      failed_when: false

    # A node that runs, but does not respond where its settings say, may be serving. Restart or stop it by hand.
    # One that keeps failing at its start is not active between its attempts.
    - name: Check that it responds, or is down
      ansible.builtin.shell: ticketing health --live || ! systemctl is-active ticketing
      when: health.rc != 0
      register: responds
      until: responds.rc == 0
      retries: 5
      delay: 2
      changed_when: false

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

    # A new version restarts the node, if it accepts the node's settings.
    - name: Install the package
      ansible.builtin.apt: {deb: /var/cache/ticketing.deb, allow_downgrade: true}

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

    # An earlier run may have stopped at that check, with the new package installed and the old version running.
    - name: See which binary the node runs
      ansible.builtin.shell: readlink /proc/$(systemctl show --value --property MainPID ticketing)/exe || true
      register: binary
      changed_when: false
      check_mode: false

    - name: Start the node, or restart it with what has changed
      ansible.builtin.systemd:
        name: ticketing
        enabled: true
        state: "{{ 'restarted' if folder is changed or '(deleted)' in binary.stdout else 'started' }}"

    - name: Wait until it is ready again
      ansible.builtin.command: ticketing health
      when: health.rc == 0
      register: again
      until: again.rc == 0
      retries: 60
      delay: 2
      changed_when: false

# Empty nodes look the same at a first start and after a loss of all data, so only `--tags first-start` runs this.
- name: Form the cluster
  hosts: all
  become: true
  gather_facts: false
  tags: [never, first-start]
  tasks:
    # Only one node can form it, and the others refuse.
    - name: Try on every node
      ansible.builtin.command: ticketing bootstrap --json
      register: bootstrap
      changed_when: bootstrap.rc == 0 and (bootstrap.stdout | from_json).created
      failed_when: false

    # Each node leaves its marker, with which it refuses to form a cluster again.
    - name: Retry where it was refused
      ansible.builtin.command: ticketing bootstrap
      when: bootstrap.rc != 0
      changed_when: false

- name: Check that there is a cluster
  hosts: all
  become: true
  gather_facts: false
  tags: always
  tasks:
    - block:
        # Not `health`, which fails during the quarantine after a restore.
        - name: Find the leader
          ansible.builtin.command: ticketing status --json
          register: status
          failed_when: (status.stdout | from_json).nodes[0].status.leader | default(none) is not string
          until: status is succeeded
          retries: 20
          delay: 3
          changed_when: false
          check_mode: false
      rescue:
        - name: Stop without a cluster
          ansible.builtin.fail:
            msg: >-
              This node knows no leader, and no new cluster was formed. `ticketing status` on it shows why.
              If the cluster has run before, start its nodes with their data. If that is lost, restore a backup with
              `ticketing snapshot restore`, as docs/operations/RECOVERY.md shows.
              Add `--tags first-start` only if it has never run: tokens start at 1, and no lock is held.
