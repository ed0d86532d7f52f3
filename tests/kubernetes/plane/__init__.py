"""The checks' access to the cluster, and stand-ins for the parts that it lacks."""
