site_name: p2pgan
site_dir: dist/manual
strict: true
use_directory_urls: false  # links then work without a server too

theme:
  name: readthedocs
  highlightjs: false  # it would be loaded from another host

plugins:
  - search

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

nav:
  - README.md
  - guides/install.md
  - limitations.md
  - glossary.md
  - Your own images:
      - guides/own-images.md
      - guides/masks.md
      - guides/images.md
      - guides/generators.md
      - guides/dashboard.md
      - guides/long-runs.md
  - Several machines:
      - guides/three-servers.md
      - guides/group-changes.md
      - guides/daemons.md
      - guides/network.md
  - Privacy and release:
      - guides/release.md
      - security.md
  - Experiments:
      - guides/comparing.md
      - guides/virtual-time.md
      - guides/overlays.md
      - guides/inspecting.md
  - Your own code:
      - guides/python.md
      - guides/own-code.md
      - guides/own-step.md
  - Methods:
      - methods/generator.md
      - methods/mixing.md
      - methods/pairs.md
      - methods/guard.md
      - methods/coordinator.md
      - methods/uneven-data.md
      - methods/compression.md
      - methods/last-step.md
      - methods/robust.md
      - methods/privacy.md
  - Results:
      - results/own-images.md
      - results/daemons.md
      - results/built-in-data.md
      - results/thesis.md
      - results/attacks.md
      - results/faults.md
      - results/performance.md
  - Reference:
      - reference/commands.md
      - reference/outcome.md
      - reference/python.md
      - reference/configuration.md
      - reference/defaults.md
      - reference/compatibility.md
      - reference/models.md
      - reference/stored.md
      - reference/scores.md
      - reference/comparisons.md
      - reference/overlays.md
      - reference/logs.md
      - reference/records.md
      - reference/limits.md
      - reference/states.md
  - Internals:
      - internals/architecture.md
      - internals/protocol.md
      - internals/testing.md
