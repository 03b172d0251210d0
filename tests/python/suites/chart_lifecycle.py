"""Which Helm operations initialise the shared state, on a real Kubernetes API server.

Usage: chart_lifecycle.py TOOLS_DIRECTORY WEIR

The server has no nodes or controllers, so this script runs the jobs and reports their status.
"""

import contextlib
import json
import pathlib
import shutil
import ssl
import subprocess
import sys
import tempfile
import urllib.request

from servers import free_address, until

CHART = pathlib.Path(__file__).resolve().parents[3] / "conf/helm/weir"
TOOLS, WEIR = (pathlib.Path(argument).resolve() for argument in sys.argv[1:])
TOKEN = "token-of-the-test"
CONFIG_MAPS = "/api/v1/namespaces/default/configmaps"
DEPLOYMENTS = "/apis/apps/v1/namespaces/default/deployments"
JOBS = "/apis/batch/v1/namespaces/default/jobs"


class Kubernetes:
    def __init__(self, home, stack):
        self.home, self.stack, self.address = home, stack, free_address()
        self.authority = home / "apiserver.crt"
        (home / "tokens").write_text(f"{TOKEN},test,1,system:masters\n")
        subprocess.run(["openssl", "genrsa", "-out", home / "accounts.key", "2048"], check=True)
        etcd, peers = f"http://{free_address()}", f"http://{free_address()}"
        self.start(
            "etcd",
            f"--listen-client-urls={etcd} --advertise-client-urls={etcd} --listen-peer-urls={peers} "
            f"--initial-advertise-peer-urls={peers} --initial-cluster=default={peers}",
        )
        self.start(
            "kube-apiserver",
            f"--etcd-servers={etcd} --bind-address=127.0.0.1 --secure-port={self.address.split(':')[1]} --cert-dir=. "
            "--advertise-address=127.0.0.1 --endpoint-reconciler-type=none --token-auth-file=tokens "
            "--service-account-issuer=test --service-account-key-file=accounts.key "
            "--service-account-signing-key-file=accounts.key --service-cluster-ip-range=10.0.0.0/24",
        )
        until("the API server", lambda: self.call("GET", "/api/v1/namespaces/default/services/kubernetes"))

    def start(self, tool, options):
        with (self.home / f"{tool}.log").open("w") as log:
            process = subprocess.Popen([TOOLS / tool, *options.split()], cwd=self.home, stdout=log, stderr=log)
        self.stack.enter_context(process)
        self.stack.callback(process.kill)

    def call(self, method, path, patch=None):
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/merge-patch+json"}
        body = patch and json.dumps(patch).encode()
        request = urllib.request.Request(f"https://{self.address}{path}", body, headers, method=method)
        tls = urllib.request.HTTPSHandler(context=ssl.create_default_context(cafile=self.authority))
        with urllib.request.build_opener(urllib.request.ProxyHandler({}), tls).open(request, timeout=60) as response:
            return json.load(response)

    def helm(self, *arguments, succeeds=True):
        server = [f"--kube-apiserver=https://{self.address}", f"--kube-token={TOKEN}"]
        command = [TOOLS / "helm", *arguments, *server, f"--kube-ca-file={self.authority}", "--namespace=default"]
        result = subprocess.run(command, env={"HOME": str(self.home)}, capture_output=True, text=True, check=False)
        assert (result.returncode == 0) == succeeds, result

    def deploy(self, *options, succeeds=True):
        values = [
            "image.repository=weir",
            "secrets.adminToken.secretName=admin",
            "config.gateway.pulsar-service-url=pulsar://broker:6650",
            "config.gateway.pulsar-admin-url=http://broker:8080",
            "config.gateway.pulsar-allowed-brokers={broker}",
            f"config.gateway.state={self.home / 'state'}",
        ]
        self.helm("upgrade", "--install", "weir", CHART, "--set", ",".join(values), *options, succeeds=succeeds)

    def jobs(self):
        return self.call("GET", JOBS)["items"]

    def fail_job(self):
        (job,) = self.jobs()
        self.call("PATCH", f"{JOBS}/{job['metadata']['name']}/status", {"status": {"failed": 7}})

    def initialises(self):
        """Empties the store, runs the jobs that have not run, and returns whether they have created the state."""
        shutil.rmtree(self.home / "state", ignore_errors=True)
        config = self.call("GET", f"{CONFIG_MAPS}/weir")["data"]["weir.toml"]
        (self.home / "weir.toml").write_text(config.replace("/run/weir/admin-token/token", "tokens"))
        for job in (job for job in self.jobs() if not job["status"]):
            (container,) = job["spec"]["template"]["spec"]["containers"]
            environment = {}
            for variable in container.get("env", []):
                source = variable["valueFrom"]["configMapKeyRef"]
                if value := self.call("GET", f"{CONFIG_MAPS}/{source['name']}").get("data", {}).get(source["key"]):
                    environment[variable["name"]] = value
            arguments = [word.removeprefix("/etc/weir/") for word in container["args"]]
            subprocess.run([WEIR, *arguments], cwd=self.home, env=environment, check=True)
            self.call("PATCH", f"{JOBS}/{job['metadata']['name']}/status", {"status": {"succeeded": 1}})
        return (self.home / "state/generations").exists()


def main(cluster):
    cluster.deploy("--wait", "--timeout=5s", succeeds=False)
    cluster.fail_job()
    cluster.deploy()
    cluster.fail_job()
    cluster.deploy()
    assert cluster.initialises(), "the second retry of an installation"
    cluster.deploy()
    assert not cluster.initialises(), "an upgrade"
    for revision in "13":
        cluster.helm("rollback", "weir", revision)
        assert cluster.jobs()
        assert not cluster.initialises(), f"a rollback to revision {revision}"
    cluster.deploy()
    assert not cluster.initialises(), "an upgrade after a rollback"

    cluster.helm("uninstall", "weir")
    cluster.deploy()
    assert cluster.initialises(), "a new installation under the same name"
    rolled_out = {"type": "Progressing", "status": "True", "reason": "NewReplicaSetAvailable"}
    cluster.call("PATCH", f"{DEPLOYMENTS}/weir/status", {"status": {"conditions": [rolled_out]}})
    cluster.call("DELETE", f"{JOBS}?propagationPolicy=Background")
    cluster.deploy()
    assert not cluster.initialises(), "an upgrade after the job was cleaned up"


with tempfile.TemporaryDirectory() as directory, contextlib.ExitStack() as servers:
    main(Kubernetes(pathlib.Path(directory), servers))
