# The table of optional features: what the core may load on demand, and under which name.
# ruff: noqa: I001

# Views
from p2pgan.inspect import _named as named_sites
from p2pgan.run import device_check as device_check

# File readers
from p2pgan.data.benchmarks import catalog as catalog
from p2pgan.data.benchmarks import read as benchmarks
from p2pgan.data import _briefing as image_briefing
from p2pgan.data.images import _plan as image_plan
from p2pgan.data.images import _rules as image_rules
from p2pgan.data.images import archive as archives
from p2pgan.data.images import cache as image_cache
from p2pgan.data import memory as memory
from p2pgan.data import examples as examples
from p2pgan.data import own as own_images
from p2pgan.overlay.formats import xml as xml
from p2pgan.overlay.formats import dot as dot
from p2pgan.overlay.formats import edgelist as edgelist
from p2pgan.overlay.formats import cytoscape as cytoscape
from p2pgan.record import bundles as bundles
from p2pgan.run.results import _finished as last_result

# Coordinators
from p2pgan.mixing import fl_gan as fl_rules
from p2pgan.mixing import md_gan as md_rules
from p2pgan.gan import judges as judges
from p2pgan.run import md_gan as md_parties
from p2pgan.run import _md_joint as md_joint
from p2pgan.run import updates as updates
from p2pgan.node import coordinated as coordinated
from p2pgan.protocol.coordinator import settings as coordinator_settings
from p2pgan.protocol.coordinator import machines as coordinator_machines
from p2pgan.sim.lockstep import fl_gan as fl_lockstep
from p2pgan.sim.lockstep import changes as changes_lockstep
from p2pgan.sim.lockstep import md_gan as md_lockstep
from p2pgan.sim.lockstep import _md_joint as md_joint_lockstep
from p2pgan.node.work import _md_joint as md_joint_work

# Privacy and shared statistics
from p2pgan.gan import privacy as privacy
from p2pgan.run import _min_patients as min_patients
from p2pgan.gan.mixture import task as mixture_task
from p2pgan.gan.scoring import sums as sums
from p2pgan.mixing import common_sum as common_sum
from p2pgan.protocol.sharing import machines as sharing

# Training on unlike sites
from p2pgan.gan.sites import _family as family
from p2pgan.gan.sites._joint import family as joint_family
from p2pgan.protocol.gossip import swaps as swaps

# The last step
from p2pgan.mixing import last_step as last_step
from p2pgan.protocol.gossip import last_step as last_step_machine
from p2pgan.sim.lockstep import last_step as last_step_lockstep

# Robust rules and attacks
from p2pgan.mixing import robust as robust
from p2pgan.mixing import attacks as attacks

# Sparse codecs
from p2pgan.compression import sparse as sparse
from p2pgan.compression import copies as copies
from p2pgan.node import differences as differences

# Partial views
from p2pgan.node import partial_views as partial_views
from p2pgan.protocol.links import partial as partial_links

# Relays

# Users' modules and single networks
from p2pgan.gan.modules import state as module_state
from p2pgan.run import single as single
from p2pgan.run import own_step as own_step
from p2pgan.run import _task_trial as task_trial
from p2pgan.gan.modules import _local_state as local_state
from p2pgan.data import streams as streams
from p2pgan.gan.modules import game as module_game

# Tapes and remote logs

MODULES: dict[str, str]

__all__ = [
    "archives",
    "attacks",
    "benchmarks",
    "bundles",
    "catalog",
    "changes_lockstep",
    "common_sum",
    "coordinated",
    "coordinator_machines",
    "coordinator_settings",
    "copies",
    "cytoscape",
    "device_check",
    "differences",
    "dot",
    "edgelist",
    "examples",
    "family",
    "fl_lockstep",
    "fl_rules",
    "image_briefing",
    "image_cache",
    "image_plan",
    "image_rules",
    "joint_family",
    "judges",
    "last_result",
    "last_step",
    "last_step_lockstep",
    "last_step_machine",
    "local_state",
    "md_joint",
    "md_joint_lockstep",
    "md_joint_work",
    "md_lockstep",
    "md_parties",
    "md_rules",
    "memory",
    "min_patients",
    "mixture_task",
    "module_game",
    "module_state",
    "named_sites",
    "own_images",
    "own_step",
    "partial_links",
    "partial_views",
    "privacy",
    "robust",
    "sharing",
    "single",
    "sparse",
    "streams",
    "sums",
    "swaps",
    "task_trial",
    "updates",
    "xml",
]
