"""Folders of studies that no process has run."""

from p2pgan.daemon.network import keys
from p2pgan.daemon.network.calls import raw
from p2pgan.study.folder import SiteFile, StudyFolder
from p2pgan.study.members import Members, Terms
from tests.study.world import member

ADDRESS = "tcp://127.0.0.1:7001"
SETTINGS = 'model = "mlp-digits"\niterations = 100\nexchange_every = 7\n'


def write_study(path, others="bc", *, sites=3, settings=SETTINGS, address=ADDRESS):
    """The folder of the founder `a`, whose machine takes half a second for an iteration."""
    folder = StudyFolder(path)
    curve = raw(keys.create(folder.directory.keys, "a").public)
    folder.write("site.json", SiteFile(name="a", data="images", address=address))
    terms = Terms(
        founder="a", curve=curve, settings=settings, sites=sites, wait_s=60, training_s=50
    )
    members = Members(folder.signer.sign(terms, ""))
    for name in others:
        members.change(folder.signer, name, member(name))
    folder.write("terms.msgpack", members.founding)
    folder.level(members)
    return folder


def write_status(folder, iterations, **fields):
    """Stores the status of a site that has heard of these `iterations`, by site."""
    rows = [{"name": name, "iterations": n, "is_online": True} for name, n in iterations.items()]
    folder.write("status.json", {"state": "training", "digest": None, "members": rows, **fields})
