"""The running cluster. The script `cluster` has the details."""

import os

import yaml

from .api import Api, Object, path
from .system import FOLDER, REPOSITORY, shell

HOST = "10.99.0.1"
FIRST_MACHINE = "machine-1"
FIRST_ZONE = "zone-1"
VERSION = yaml.safe_load((REPOSITORY / "deploy/helm/granary/Chart.yaml").read_text())["appVersion"]
IMAGE = f"granary:{VERSION}"


def connect() -> Api:
    with open(os.environ["KUBECONFIG"]) as file:
        config = yaml.safe_load(file)
    server = config["clusters"][0]["cluster"]
    token = config["users"][0]["user"]["token"]
    return Api(server["server"], server["certificate-authority"], token)


def run(verb: str, arguments: str) -> None:
    shell(f"tests/kubernetes/cluster {verb} {FOLDER} {arguments}")


def remove_machine(api: Api, number: int) -> None:
    run("off", str(number))
    api.call("DELETE", path("nodes", name=f"machine-{number}"))


def signal(pod: Object, name: str) -> None:
    """From outside, because a container's first process ignores SIGSTOP from within."""
    [status] = pod["status"]["containerStatuses"]
    container = status["containerID"].removeprefix("containerd://")
    socket = FOLDER / pod["spec"]["nodeName"] / "containerd.sock"
    shell(f"ctr --address {socket} --namespace k8s.io tasks kill --signal {name} {container}")
