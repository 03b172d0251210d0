"""Runs the recovery drill, the model of recoveries, or the commands of the recovery guide."""

import argparse
import contextlib

import servers
from recovery import drill, guide, model, sequences

if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    servers.add_arguments(parser)
    parser.add_argument("--guide", action="store_true", help="run the guide instead of the drill")
    parser.add_argument("--model", action="store_true", help="run the model instead of the drill")
    parser.add_argument("--gateway-only", action="store_true", help="leave the embedded broker out of the model")
    parser.add_argument("--seeds", type=int, default=1)
    parser.add_argument("--routes", nargs="+", choices=drill.ROUTES, default=drill.ROUTES)
    parser.add_argument("--scale", type=int, default=1, help="a factor for the numbers of messages")
    arguments = parser.parse_args()
    cluster = servers.Cluster(arguments)
    with contextlib.closing(cluster.client):
        if arguments.guide:
            guide.run(arguments, cluster)
        elif arguments.model:
            for seed in range(arguments.seeds):
                model.run(arguments, cluster, seed)
                if not arguments.gateway_only:
                    model.run(arguments, None, seed)
        else:
            sequences.run(arguments, cluster)
            for seed in range(arguments.seeds):
                drill.run(arguments, cluster, seed)
