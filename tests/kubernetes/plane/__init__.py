"""A cluster of one machine: Kubernetes' real control plane, and stand-ins for the rest."""
