"""Words an audit's results: one sentence for each of its questions."""

import math
from statistics import fmean
from typing import Any

from p2pgan.gan.scoring.power import AUC_WANTED, CopyPower
from p2pgan.text.wording import count_text, names_text

Row = dict[str, Any]


def answers(document: Row) -> dict[str, Any]:
    """Returns one sentence for each section of an audit, and the `reasons` for its verdict."""
    sites = document["sites"]
    copies, membership = _copies(sites), _membership(sites, document["discriminator"])
    reasons = [answer for answer in (copies, membership) if answer.startswith("Yes")]
    explained = [
        one for one in sites if one["reason"] and (not reasons or one["outcome"] == "leak")
    ]
    is_settled = bool(reasons) or any(one["outcome"] == "leak" for one in explained)
    reasons += [f"For `{one['name']}`, {one['reason']}." for one in explained]
    if not is_settled and any(
        row["outcome"] == "inconclusive" for row in document["discriminator"]
    ):
        reasons.append("A discriminator has left the machine, and its attack was too weak to tell.")
    return {
        "reasons": reasons,
        "quality": _quality(sites),
        "worth": _worth(document["worth_by_site"]),
        "copies": copies,
        "membership": membership,
        "power": _power(sites),
        "left": _left(document),
    }


def missed_text(planted: CopyPower, *, has_patients: bool) -> str:
    """Returns why a search that has missed planted copies cannot clear a site, and what would."""
    text = f"the search has missed planted copies ({', '.join(planted.missed)})"
    if planted.more_patients:
        more = count_text(planted.more_patients, f"more {'patient' if has_patients else 'image'}")
        return f"{text}; it takes at least {more} to decide"
    text += ", as real images are nearly as alike"
    if not has_patients:
        text += "; if patients have several images, name them with `site.together`"
    return text


def _power(sites: list[Row]) -> str:
    """Returns what the checks could not have seen, each at the site where it is weakest."""
    share = max(max(site["power"]["copies"]["least_leak"].values()) for site in sites)
    copies = f"altered copies in under {math.ceil(1000 * share) / 10:g} % of the samples"
    if share == 1:
        copies = "any number of altered copies"
    weakest = max(sites, key=lambda site: site["power"]["membership"]["auc"])
    power = weakest["power"]["membership"]
    attack = f"an attack with an AUC under {power['auc']:.2f}" if power["auc"] < 1 else "any attack"
    text = f"The audit could have missed {copies}, and {attack}."
    unit = "patients" if weakest["power"]["has_patients"] else "images"
    kinds = {"training": power["more_training"], "held-out": power["more_held_out"]}
    if more := " and ".join(f"{count} more {kind}" for kind, count in kinds.items() if count):
        text += f" To see an AUC of {AUC_WANTED}, `{weakest['name']}` needs {more} {unit}."
    if blank := sum(site["power"]["blank_images"] for site in sites):
        text += f" It ignores altered copies of {count_text(blank, 'nearly blank image')}."
    if missed := {name for site in sites for name in site["power"].get("missed_in_masks", ())}:
        text += f" Among the masks, it has missed planted copies ({', '.join(sorted(missed))})."
    return text


def _names(sites: list[Row]) -> str:
    return names_text([site["name"] for site in sites])


def _quality(sites: list[Row]) -> str:
    rows = [row for site in sites for row in site["quality"] if row["samples"]]
    if not rows:
        return "The audit cannot tell, because no class has enough held-out images and samples."
    fidelity, coverage, real_fidelity, real_coverage = (
        f"{100 * fmean(row[kind][place] for row in rows):.0f} %"
        for kind in ("samples", "real")
        for place in (0, 1)
    )
    return (
        f"On average, {fidelity} of the samples look like held-out images and they cover "
        f"{coverage} of them, where real images reach {real_fidelity} and {real_coverage}."
    )


def _worth(sites: list[Row]) -> str:
    if not sites:
        return "The audit cannot tell, because that needs a generator and images with two classes."
    groups: dict[str, list[Row]] = {}
    for site in sites:
        finding = _effect(site["own"])
        if site["all"] and (elsewhere := _effect(site["all"])) != finding:
            finding = f"{finding} on its own images and {elsewhere} on those of all sites"
        groups.setdefault(finding, []).append(site)
    findings = (f"for {_names(group)}, it was {finding}" for finding, group in groups.items())
    return f"Samples were added to the images of a classifier: {'; '.join(findings)}."


def _effect(accuracies: Row) -> str:
    both, own = accuracies["both"], accuracies["own images"]
    if both["low"] > own["high"]:
        return "better"
    return "worse" if both["high"] < own["low"] else "the same within chance"


def _copies(sites: list[Row]) -> str:
    if copied := [site for site in sites if any(one["many"] for one in site["copies"].values())]:
        exact = sum(site["copies"]["pixels"]["exact"] for site in copied)
        count = f", with {count_text(exact, 'near-exact sample')}" if exact else ""
        spaces = {space for site in copied for space, one in site["copies"].items() if one["many"]}
        if spaces == {"masks"}:
            return f"Yes, the generator copies the masks of training images of {_names(copied)}."
        return f"Yes, the generator copies training images of {_names(copied)}{count}."
    if alike := [site for site in sites if any(c["is_doubtful"] for c in site["copies"].values())]:
        return f"The audit cannot tell for {_names(alike)}: samples may be near only by chance."
    if weak := [site for site in sites if not site["finds_planted"]]:
        return f"The audit cannot tell for {_names(weak)}: the search has missed planted copies."
    return "No copies were found, although the search finds planted images under each alteration."


def _membership(sites: list[Row], of_weights: list[Row]) -> str:
    def having(outcome: str) -> list[Row]:
        return [site for site in sites if any(row["outcome"] == outcome for row in site["attacks"])]

    if leaking := having("leak"):
        return f"Yes, an attack on the generator recognizes training images of {_names(leaking)}."
    if any(row["outcome"] == "leak" for row in of_weights):
        return "Yes, an attack on the discriminator recognizes its training images."
    if weak := having("inconclusive"):
        return f"No attack has succeeded, but for {_names(weak)} some were too weak to tell."
    if any(row["outcome"] == "inconclusive" for row in of_weights):
        return "No attack has succeeded, but that on the discriminator was too weak to tell."
    return "No attack has succeeded, although each finds a planted leak."


def _left(document: Row) -> str:
    protection = "with" if document["site_privacy"] else "without"
    if not (rows := document["left"]):
        return f"The log has no record of anything that `{document['site']}` has sent."
    receivers = names_text([*dict.fromkeys(to for row in rows for to in row["to"].split(", "))])
    judges = " That includes its discriminator, or its feedback." * bool(document["discriminator"])
    return (
        f"`{document['site']}` sent no image files, but what it learned from them {protection} "
        f"differential privacy went to {receivers}.{judges}"
    )
