"""Evaluates network policies, which the cluster's network does not enforce."""

from .api import Api, Object, port_number, selects


def allows(api: Api, source: Object, target: Object, port: int) -> bool:
    """Whether the network policies let one pod reach another."""
    policies = [
        policy["spec"]
        for policy in api.all("networkpolicies", target["metadata"]["namespace"])
        if selects(policy["spec"]["podSelector"], target)
    ]
    for rule in (rule for policy in policies for rule in policy.get("ingress", [])):
        ports = [port_number(target, entry["port"]) for entry in rule.get("ports", [])]
        peers = [is_peer(api, peer, source, target) for peer in rule.get("from", [])]
        if (not ports or port in ports) and (not peers or any(peers)):
            return True
    return not policies


def is_peer(api: Api, peer: Object, source: Object, target: Object) -> bool:
    name = source["metadata"]["namespace"]
    if "namespaceSelector" in peer:
        namespace = api.get("namespaces", "", name)
        is_there = namespace is not None and selects(peer["namespaceSelector"], namespace)
    else:
        is_there = name == target["metadata"]["namespace"]
    return is_there and selects(peer.get("podSelector", {}), source)
