"""What the prior of a `joint-` model learns, so that it does not tell who the patients were.

| file | step |
| --- | --- |
| `dividing.py` | A site divides a class into clusters where its images are of distinct kinds. |
| `profiles.py` | It sums up their descriptions in a *profile*, with the noise of `noise.py`. |
| `sharing.py` | Sites that are alike average their profiles, and with them the noise. |
| `clusters.py` | The profile becomes a Gaussian for each cluster. |
| `flow.py` | The prior's network learns the flow from noise to these Gaussians. |

Only the profile depends on the images, so nothing after it can reveal more than it does.
"""
