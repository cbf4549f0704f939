# build.py adds the navigation and the version.
site_name: meshgate
site_description: A gateway and service mesh for Kubernetes
docs_dir: pages
site_dir: site
use_directory_urls: false
# links.py checks the finished HTML instead.
validation: false
theme:
  # Fonts would come from another host.
  font: false
  favicon: assets/meshgate/icon.svg
  logo: assets/meshgate/icon.svg
  features: [content.code.copy, navigation.footer, navigation.indexes, navigation.prune, search.highlight]
  palette:
  - media: "(prefers-color-scheme)"
    toggle: {icon: lucide/sun-moon, name: Switch to light mode}
  - media: "(prefers-color-scheme: light)"
    scheme: default
    toggle: {icon: lucide/sun, name: Switch to dark mode}
  - media: "(prefers-color-scheme: dark)"
    scheme: slate
    toggle: {icon: lucide/moon, name: Follow the system}
plugins: [search, offline]
extra:
  # Search needs it on file: URLs. Without this entry, the offline plugin loads it from another host.
  polyfills: [assets/meshgate/iframe-worker.js]
extra_css: [assets/meshgate/site.css]
extra_javascript: [assets/meshgate/diagrams.js]
markdown_extensions:
- attr_list
- toc: {permalink: true, toc_depth: 3}
- gfm
