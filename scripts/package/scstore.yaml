# The keys are the flags of scstore serve, without their dashes: man scstore-serve.
# After a change: systemctl reload scstore. The log names keys that need a restart instead.
# The folder itself keeps site, name and address: scstore setup asks for them.

dir: /var/lib/scstore

# The page, and the API for clients with accounts.
api: https://:7443

# Members of this group may use the sockets, and so do everything that the host can.
socket-group: scstore
socket-mode: "0660"
