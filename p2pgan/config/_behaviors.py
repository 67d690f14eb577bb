"""The table of behaviors that depend on a run's `revision`. No other module knows the numbers.

Code asks for a behavior by its name, as in `config._has.guard`. To change what a stored run would
compute or send, add a row with the latest revision, and keep the old code for runs without it.
"""

from dataclasses import dataclass
from typing import Final

LATEST: Final = 9
"""The revision of a new run."""


@dataclass(frozen=True)
class _Since:
    """A row of the table. It reads as true for this revision and all later ones."""

    revision: int

    def __get__(self, behaviors: "Behaviors", owner: type) -> bool:
        return behaviors.revision >= self.revision


class Behaviors:
    """Which behaviors the runs of one revision have.

    The text under a row says what runs *without* the behavior do. `tools/make_reference.py` copies
    it to `docs/reference/older.md`.
    """

    def __init__(self, revision: int) -> None:
        self.revision = revision

    agreed_start = _Since(9)
    """Nodes compare neither the editions of their group files nor what they start from, and no
    group file may be a later edition. Key files from before the run admit their owners, and a
    site's own settings may weaken the group's protection."""
    inherited_settings = _Since(9)
    """Checkpoints carry no settings. `--from` passes on neither the reading plan nor the limit on
    patients, adds no classes, and trains a `joint-` generator as it does a young one."""
    mature_rounds = _Since(9)
    """The timed rounds of a `joint-` model do not grow after its first 480 iterations."""
    judged_masks = _Since(9)
    """The discriminator's heads see no masks, and a model with masks learns its images just as one
    without masks does."""
    tolerant_masks = _Since(9)
    """Stray values in masks are labels, and masks that are mostly soft edges pass for images. Soft
    masks lose thin labels, a mask of 0 and 65535 has the label 255, transparency is 0, and a
    palette's indices are ignored beside colors."""
    matched_layouts = _Since(9)
    """`mask_shapes=auto` means `drawn`."""
    aligned_copies = _Since(9)
    """The logged share of `copies` rests on plain distances in pixels, and misses altered copies.
    A run does not warn when its samples near the training images."""

    confirmation = _Since(8)
    """A run does not confirm its result."""
    stopped_clock = _Since(8)
    """Pauses count as training time."""
    guard = _Since(8)
    """A run has no guard."""
    run_identity = _Since(8)
    """A node pairs with any node of the same `--run`, whatever its settings and its group file."""
    told_revision = _Since(8)
    """Members do not tell a newcomer their `revision` and `defaults`."""
    server_defaults = _Since(8)
    """Daemons wait only 30 s for each other and do not take `membership.preset=wan`, even with a
    group file."""
    shared_work = _Since(8)
    """A round without a partner adds half a round of progress. Paired nodes believe any neighbor's
    progress and time, and weigh the last mean by progress. The log lists no shares of that mean."""
    versatile_pairs = _Since(8)
    """Writing any `robust.` or `attack.` key or a key of pushes selects pushes, as do DP-SGD and
    sparse codecs."""
    tuned_pushes = _Since(8)
    """Pushes get no last step by default, and no shorter period. Every last step needs the table of
    members."""
    dp_sgd_by_value = _Since(8)
    """In a private run, writing `privacy.clip` or a `train.` key selects DP-SGD, even at its
    default value."""
    even_scores = _Since(8)
    """Each node is scored on its own random latents, without a margin."""
    careful_warp = _Since(8)
    """The warp's rate does not depend on whether edges stay in place, and no loss keeps the warp
    from mirroring images."""
    masks = _Since(8)
    """Masks are refused."""
    automatic_fit = _Since(8)
    """Images of other proportions are padded."""
    thorough_reading = _Since(8)
    """Copies of an image count as separate patients, and TCGA barcodes name no patients. 16-bit
    color keeps its upper byte, narrow ranges keep the usual window, and crowded instance maps are
    read as images."""
    site_comparison = _Since(8)
    """Sites are not compared."""
    exact_replay = _Since(8)
    """A replay may give empty fields that the recording lacks."""

    pairs_by_default = _Since(7)
    """Nodes push their networks instead of [meeting in pairs](../methods/pairs.md). On built-in
    data there is no last step by default. A `joint-` model on an overlay that mixes slowly ends
    with an election."""
    pacing = _Since(7)
    """A coordinator has one deadline for all workers. A slow link holds up a peer's other
    pushes, and the last step does not wait for its transfers."""
    rounded_counts = _Since(7)
    """FL-GAN's workers report their exact number of images."""
    common_average = _Since(7)
    """FL-GAN takes a moving average by default only with a `joint-` model. With other models, each
    node in lockstep keeps its own."""
    time_limit = _Since(7)
    """Daemons take no `--minutes`, and the sites of a study do not end together."""
    listed_settings = _Since(7)
    """A handshake does not list a node's settings."""
    overlay_defaults = _Since(7)
    """Virtual time reads the attributes of an overlay only if it is asked to."""
    patient_limit = _Since(7)
    """`site.min_patients` applies only with a `joint-` model. It counts the images of a site that
    has one patient, and test images are chosen without regard to it. Small classes cannot be
    pooled."""
    checked_classes = _Since(7)
    """Folders that may be patients pass for classes, and a site whose classes are all too small can
    cost the other sites theirs."""
    kept_form = _Since(7)
    """Images are cropped to a square, one colored image makes a color run, and no units are
    recorded."""
    fitted_step = _Since(7)
    """The warp always learns at the full rate, and a slow site's steps are not lengthened."""
    checked_diagnostics = _Since(7)
    """A diagnostic that rules out the default model selects a weaker one, and is not refused."""
    inherited_history = _Since(7)
    """`--from` does not pass on the withdrawn slots, nor a `joint-` generator's age to a study."""

    joint_by_default = _Since(6)
    """The default is a `parts-` model, and a node does not tell its peers that it has fallen back
    to a weaker one."""
    roles_by_structure = _Since(6)
    """Splits, masks and label tables are found by their names."""
    tuned_daemons = _Since(6)
    """A daemon takes only the few defaults that its release gave it, and trains by DP-SGD if the
    run is private."""
    open_average = _Since(6)
    """A run that ends with an average admits no newcomers."""
    ordered_slots = _Since(6)
    """The slots of an averaged site model follow the order in which the overlay lists its nodes."""

    parts_by_default = _Since(5)
    """The default is a `projected-` model."""
    reading_plan = _Since(5)
    """Images are read without a [plan](../guides/images.md#the-reading-plan)."""
    unit_pixels = _Since(5)
    """Classifiers see pixels in [-1, 1]. `--from` converts their weights, exactly for the MLPs and
    except at the image's border for the CNN."""
    checked_tasks = _Since(5)
    """Your own code is not tried on its data before the run, and its nodes do not compare their
    classes."""
    inherited_state = _Since(5)
    """`--from` does not pass on the local state of your own task."""
    strict_privacy = _Since(5)
    """A private run has [a weaker guarantee](#privacy-studies-and-relays), and its scores may
    choose its best node."""

    whitening = _Since(4)
    """`projected-` and `pixel-` models train by their [basic step](#averaged-site-models)."""

    longer_last_step = _Since(3)
    """The last step is shorter."""
    site_reader = _Since(3)
    """A `folder:` has other shards and another split."""
    site_peers = _Since(3)
    """A late site does not fetch its neighbors' networks, and a site resumes without them."""
    secret_noise = _Since(3)
    """The seed draws the noise of a private simulation, even on your own images."""
    keyed_sums = _Since(3)
    """The blinding of a common sum does not rest on the nodes' listed public keys."""
    checked_defenses = _Since(3)
    """A robust rule with too few vectors to outvote one is accepted, as is `privacy.budget` without
    privacy."""

    separate_partners = _Since(2)
    """`gossip-ind` may send both networks to the same neighbor."""
    growing_norms = _Since(2)
    """The norm check has one factor for weights and moments, and does not relax as the rounds go
    on."""
    replaced_refusals = _Since(2)
    """MD-GAN does not replace a discriminator that was refused on its move."""
    closing_records = _Since(2)
    """A run in virtual time ends with the records and scores of version 0.1.0."""


def last_without(behavior: str) -> int:
    """Returns the latest revision that lacks a behavior."""
    return int(vars(Behaviors)[behavior].revision) - 1


def lacks(behavior: str) -> str:
    """Returns the condition that a run lacks a behavior, as the tables of refusals spell it."""
    return "revision=" + "|".join(map(str, range(1, last_without(behavior) + 1)))
