# The manual as a web site. `make docs` builds it into var/site.
# There is no `nav` here, because docs/site/pages.py derives it from docs/README.md.
site_name: streamlog
site_description: An event-streaming log and a job queue in one system
site_dir: var/site
use_directory_urls: false  # The pages then also open straight from the disk.
strict: true
watch: [README.md, streamlog/client]
hooks: [docs/site/pages.py]

validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn

theme:
  name: material
  font: false  # The site loads nothing from other hosts.
  icon:
    logo: material/format-list-numbered
  features:
    - content.code.copy
    - navigation.footer
    - navigation.indexes
    - navigation.tabs
    - navigation.top
    - search.highlight
    - toc.follow
  palette:
    - media: "(prefers-color-scheme: light)"
      primary: blue grey
      toggle: {icon: material/weather-night, name: Switch to dark mode}
    - media: "(prefers-color-scheme: dark)"
      scheme: slate
      primary: blue grey
      toggle: {icon: material/weather-sunny, name: Switch to light mode}
extra_css: [docs/site/style.css]
extra:
  generator: false

markdown_extensions:
  - sane_lists
  - tables
  - pymdownx.highlight
  - pymdownx.superfences:
      custom_fences:
        - name: mermaid
          class: mermaid
          format: !!python/name:pymdownx.superfences.fence_code_format
  - toc:
      permalink: true
      toc_depth: 3
      # These are the anchors that GitHub makes, so a link works in both places.
      slugify: !!python/object/apply:pymdownx.slugs.slugify {kwds: {case: lower}}

plugins:
  - search:
      # Find `send_many` and `retention.ms` by their parts, too.
      separator: '[\s\-_,:!=\[\]()"`/]+|\.(?!\d)'
  - mkdocstrings:
      handlers:
        python:
          paths: [.]
          options:
            extensions: [docs/site/blocking_client.py]
            docstring_style: google
            docstring_section_style: list
            # Constructors are documented in their classes, and many pass their arguments on.
            docstring_options: {warn_unknown_params: false, warn_missing_types: false, returns_multiple_items: false, returns_named_value: false}
            filters: ["!^_"]
            group_by_category: true
            members_order: source
            merge_init_into_class: true
            separate_signature: true
            show_labels: true
            show_root_full_path: false
            show_root_heading: true
            show_signature_annotations: true
            show_source: false
            signature_crossrefs: true
