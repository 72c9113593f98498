# The clients under compat are left out, because the tests need their exact versions.
# If an update of a Go module fails with "updates to go.mod needed", run make tidy on its branch.
version: 2
updates:
  - package-ecosystem: gomod
    directory: /
    schedule: {interval: weekly}
    groups:
      go-modules: {update-types: [minor, patch]}
  - package-ecosystem: github-actions
    directory: /
    schedule: {interval: monthly}
    groups:
      actions: {patterns: ["*"]}
  - package-ecosystem: docker
    directory: /deploy
    schedule: {interval: monthly}
