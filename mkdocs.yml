site_name: p2pgan
site_dir: dist/manual
strict: true
use_directory_urls: false  # links then work without a server too

theme:
  name: readthedocs
  highlightjs: false  # it would be loaded from another host

extra_css:
  - manual.css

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
  - results.md
  - Your images:
      - guides/own-images.md
      - guides/images.md
      - guides/masks.md
  - Several sites:
      - guides/groups.md
      - guides/daemons.md
      - guides/release.md
      - security.md
  - Experiments:
      - guides/overlays.md
      - guides/virtual-time.md
      - guides/comparing.md
      - guides/inspecting.md
      - guides/own-code.md
  - Methods:
      - methods/gossip.md
      - methods/algorithms.md
      - methods/generator.md
      - methods/scores.md
      - internals/architecture.md
  - Reference:
      - reference/commands.md
      - reference/configuration.md
      - reference/defaults.md
      - reference/compatibility.md
      - reference/models.md
      - reference/python.md
      - reference/outcome.md
      - reference/records.md
      - reference/states.md
      - reference/limits.md
      - reference/reading.md
