"""Words how a site's images contradict the other sites'."""

from collections.abc import Mapping

from p2pgan.record.schema import Disagreement
from p2pgan.text.wording import names_text


def disagreement_text(found: Disagreement, names: Mapping[str, str] = {}) -> str:
    """Returns what disagrees and what to do. `names` has the sites' names, by their nodes' ids."""
    site = names_text([names.get(found.site, found.site)])
    others = names_text(names.get(one, one) for one in found.others)
    whose = "one of the two sites" if len(found.others) == 1 else site
    if not found.classes:
        return (
            f"the images of {site} look like negatives of those of {others}, so the generator "
            f"would make both kinds; check whether {whose} has exported them inverted"
        )
    (first, like), *rest = ((names_text([a]), names_text([b])) for a, b in found.classes.items())
    further = "".join(f", and its {own} like their {other}" for own, other in rest)
    return (
        f"the class {first} of {site} looks like {like} of {others}{further}, so samples may show "
        f"the wrong class; check the labels of {whose}"
    )
