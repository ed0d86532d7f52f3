# Users of both HTTP ports. A node that other machines can reach does not start without them.
#
# users:
# - {username: ops, password: BCRYPT_HASH, tenants: ["*"], permissions: [read, write, admin]}

users: []
