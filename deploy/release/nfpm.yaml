# The .deb and .rpm packages. packages.sh sets the variables. See https://nfpm.goreleaser.com.
name: felix
arch: ${ARCH}
version: ${VERSION}
section: net
maintainer: The Felix authors <https://github.com/felixlog/felix/issues>
description: |
  Log server for Kafka clients, with work queues and a cache
  This package contains the server, felix, and its command-line tool, felixctl.
homepage: https://github.com/felixlog/felix
license: Apache-2.0

contents:
  - {src: "${STAGE}/felix", dst: /usr/bin/felix, expand: true, file_info: {mode: 0755}}
  - {src: "${STAGE}/felixctl", dst: /usr/bin/felixctl, expand: true, file_info: {mode: 0755}}
  - {src: "${STAGE}/systemd/*", dst: /usr/lib/systemd/system/, expand: true, file_info: {mode: 0644}}
  - {src: "${STAGE}/bash/*", dst: /usr/share/bash-completion/completions/, expand: true}
  - {src: "${STAGE}/fish/*", dst: /usr/share/fish/vendor_completions.d/, expand: true}
  - {src: "${STAGE}/zsh/*", dst: /usr/share/zsh/vendor-completions/, expand: true, packager: deb}
  - {src: "${STAGE}/zsh/*", dst: /usr/share/zsh/site-functions/, expand: true, packager: rpm}
  - {src: LICENSE, dst: /usr/share/doc/felix/copyright, file_info: {mode: 0644}, packager: deb}
  # Minimal systems do not install /usr/share/doc, so the notices are elsewhere.
  - {dst: /usr/share/licenses/felix, type: dir}
  - {src: LICENSE, dst: /usr/share/licenses/felix/LICENSE, file_info: {mode: 0644}}
  - src: ${STAGE}/THIRD_PARTY_NOTICES
    dst: /usr/share/licenses/felix/THIRD_PARTY_NOTICES
    expand: true
    file_info: {mode: 0644}
  - src: deploy/release/needrestart.conf
    dst: /etc/needrestart/conf.d/felix.conf
    type: config
    file_info: {mode: 0644}
    packager: deb
  # A package manager removes a directory only if it is empty, so the configuration and the data survive.
  - {dst: /etc/felix, type: dir, file_info: {owner: felix, group: felix, mode: 0700}}
  - {dst: /var/lib/felix, type: dir, file_info: {owner: felix, group: felix, mode: 0700}}

scripts:
  preinstall: deploy/release/preinstall.sh
  postinstall: deploy/release/reload-units.sh
  preremove: deploy/release/preremove.sh
  postremove: deploy/release/reload-units.sh

deb:
  predepends: [passwd]
overrides:
  rpm:
    depends: [/usr/sbin/useradd]
