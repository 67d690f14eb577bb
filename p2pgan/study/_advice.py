"""Explains why a site waits: for whom, at which address, since when, and what ends the wait."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

from p2pgan.study.replica import FETCHING_RESULT, Replica
from p2pgan.text.wording import count_text, duration_text, names_text


def done_state(replica: Replica, now_s: float) -> str:
    """Returns what a site that has done its training is waiting for."""
    if replica.lacks_result:
        return FETCHING_RESULT
    unfinished, voting = replica.unfinished(now_s), replica.voting(now_s)
    if not replica.has_quorum(voting):
        absent = names_text({*replica.electorate()} - {*voting})
        return f"done; the result needs a majority of the sites: waiting for {absent}"
    if not unfinished:
        return "agreeing on the result"
    state = f"done; waiting for {names_text(unfinished)}"
    if {*unfinished} <= {*replica.present(now_s)}:
        return state
    wait = duration_text(replica.members.terms.wait_s)
    return f"{state} (at most {wait} for one that is offline)"


@dataclass(frozen=True, kw_only=True)
class Adviser:
    """Words the advice for one site."""

    replica: Replica
    folder: str
    """The study's folder, as a word of a command."""
    addresses: Callable[[str], Sequence[str]]
    """Returns the addresses at which this site calls another."""
    heard: Mapping[str, str]
    """When each site was last heard."""

    def lines(self, now_s: float, since: str, invited: Sequence[str]) -> list[str]:
        """Returns the advice for a wait that began at the time `since`.

        `invited` names the sites that have a valid ticket from this one.
        """
        replica, present = self.replica, self.replica.present(now_s)
        awaited, missing, orders = self._wait(now_s)
        lines = [f"waiting since {since}"]
        lines += [self._whereabouts(site, is_online=site in present) for site in awaited]
        if missing:
            tickets = f"; tickets are out for {names_text(invited)}" if invited else ""
            lines.append(f"the study still needs {count_text(missing, 'more site')}{tickets}")
        if any(site not in present and site not in replica.members.removed for site in awaited):
            lines.append("a site that is offline comes back with `p2pgan study run` on its machine")
            lines.append(f"if one has moved: p2pgan study address {self.folder} NAME HOST:PORT")
        members = replica.members
        stewards = [site for site in members.current if members.admitted[site].is_steward]
        who = "" if replica.name in stewards else f" (only {names_text(stewards)} can)"
        for purpose, command, arguments in orders:
            lines.append(f"to {purpose}{who}: p2pgan study {command} {self.folder}{arguments}")
        if not {*stewards} & {*present} and any(replica.iterations().values()):
            lines.append(
                "if no steward comes back, stop with Ctrl-C: this folder keeps the weights so far, "
                f"and `p2pgan study new DIR --from {self.folder}` begins a new study from them"
            )
        return lines

    def _wait(self, now_s: float) -> tuple[list[str], int, list[tuple[str, str, str]]]:
        """Returns the awaited sites, the number of missing ones, and a steward's ways out."""
        replica, present = self.replica, self.replica.present(now_s)
        remove = "go on without a site", "remove", " NAME"
        end = "end the study with the sites that are online", "end", ""
        absent, missing = replica.lacking(now_s)
        if absent or missing:
            orders = [("invite a site", "invite", " NAME") if missing else remove]
            if len(present) > 1:
                orders.append(("begin with the sites that are online", "start", ""))
            return absent, missing, orders
        others, voting = [*replica.members.current], replica.voting(now_s)
        others.remove(replica.name)
        if replica.lacks_result:
            return others, 0, [end]
        if not replica.status.is_done:  # it is alone, or fetches weights
            return [site for site in others if site in present] or others, 0, [end]
        if not replica.has_quorum(voting):
            return [site for site in replica.electorate() if site not in voting], 0, [end]
        voters = [site for site in voting if site != replica.name]
        return replica.unfinished(now_s) or voters, 0, [remove, end]

    def _whereabouts(self, site: str, *, is_online: bool) -> str:
        if site in self.replica.members.removed:
            return f"`{site}` was removed, but only a majority can take its vote away"
        place = " or ".join(self.addresses(site))
        place = f"at {place}" if place else "which has no known address and must call in"
        if is_online:
            return f"`{site}`, {place}, is online"
        heard = f"was last heard at {self.heard[site]}" if site in self.heard else "was never heard"
        return f"`{site}`, {place}, {heard}"
