"""`makoredis init`: writes the folders from which a secure cluster is installed.

* `command`: the command line, and the next steps that it prints
* `plan`: what was decided for a cluster
* `source`: reads the Redis deployment that the cluster takes over
* `folder`: creates the folders, and changes the hosts and the certificates in them
* `contents`: the text of each file
* `authority`: issues certificates
* `deploy.sh`, `install.sh`: copy a host's folder to that host, and install it there
* `package`: checks the self-contained package, which `programs.sh` unpacks and links on a host
* `remote`: reaches the nodes as the administrator, and their hosts by ssh
* `ports`: takes the old Sentinels' port, and closes the plain ports
* `restart`: `makoredis restart`, which restarts or upgrades the cluster by ssh, one node at a time

The nodes find each other by `--join`, so no host's configuration changes when another one comes or goes.
"""
