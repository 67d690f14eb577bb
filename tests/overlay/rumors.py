"""A plain simulation of a pushed rumor, to compare the fast ones with."""


def naive_rounds(overlay, start, draws):
    peers = overlay.neighbor_indices()
    knows = {start}
    rounds = 0
    while len(knows) < len(peers):
        knows |= {int(draws.choice(peers[teller])) for teller in sorted(knows)}
        rounds += 1
    return rounds
