name: Bug report
description: Felix does not do what its documentation says, or differs from Kafka.
labels: [bug]
body:
  - type: markdown
    attributes:
      value: >-
        Check the [known issues](https://github.com/felixlog/felix/blob/main/docs/known-issues.md) first.
        Report a vulnerability [privately](https://github.com/felixlog/felix/blob/main/SECURITY.md), not here.
  - type: textarea
    attributes:
      label: What did you do, and what happened?
      description: Give the commands or the code, their output, and what you expected instead.
    validations: {required: true}
  - type: input
    attributes:
      label: Version
      description: The output of `felix --version`.
    validations: {required: true}
  - type: input
    attributes:
      label: Setup
      placeholder: three nodes from the .deb on Ubuntu 24.04, or one container on macOS
    validations: {required: true}
  - type: input
    attributes:
      label: Client and its version
      placeholder: librdkafka 2.8.0
  - type: textarea
    attributes:
      label: Status and log
      description: The output of `felixctl cluster status`, and the node's log around the fault. Remove any secrets.
      render: text
