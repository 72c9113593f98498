# Linters for `make lint`. Rules that a linter cannot express, such as import layering, are in internal/archtest.
# The Makefile runs the formatters, on all modules at once.
version: "2"

run:
  timeout: 15m
  # Allow linting two checkouts at the same time.
  allow-parallel-runners: true

linters:
  default: none
  enable:
    - copyloopvar
    - depguard
    - durationcheck
    - errcheck
    - errorlint
    - exhaustive
    - fatcontext
    - forbidigo
    - govet
    - ineffassign
    - lll
    - misspell
    - nilerr
    - noctx
    - nolintlint
    - revive
    - staticcheck
    - unconvert
    - unparam
    - unused
    - usetesting
  settings:
    depguard:
      rules:
        everywhere:
          deny:
            - pkg: log$
              desc: pass a *zap.Logger in Options
            - pkg: log/slog
              desc: pass a *zap.Logger in Options
            - pkg: math/rand$
              desc: use math/rand/v2
            - pkg: github.com/pkg/errors
              desc: use the standard errors package and internal/errcode
        kafka-wire-types:
          list-mode: lax
          files:
            - "!**/kafkaproto/**"
            - "!**/admin/console/**"
            - "!**/admin/kafka/**"
            - "!**/mirror/**"
            - "!**/server/testcluster/**"
            - "!**/compat/**"
            - "!$test"
          deny:
            - pkg: github.com/twmb/franz-go/pkg/kmsg
              desc: Kafka wire types stay in kafkaproto
            - pkg: github.com/twmb/franz-go/pkg/kbin
              desc: Kafka wire types stay in kafkaproto
        quic-types:
          list-mode: lax
          files:
            - "!**/felixproto/**"
            - "!**/client/**"
            - "!**/compat/**"
            - "!$test"
          deny:
            - pkg: github.com/quic-go/quic-go
              desc: QUIC types stay in felixproto and client
    errcheck:
      # Callers cannot act on these errors. Check every other error or assign it to _.
      exclude-functions:
        - (io.Closer).Close
        - (net.Conn).Close
        - (net.Listener).Close
        - (*net/http.Response).Body.Close
        - (*go.uber.org/zap.Logger).Sync
    exhaustive:
      default-signifies-exhaustive: true
    forbidigo:
      analyze-types: true
      forbid:
        - pattern: ^fmt\.Print.*$
          msg: write to the io.Writer that was passed in, or log through zap
        - pattern: ^time\.Sleep$
          msg: wait on a channel, a condition or a timer that can be cancelled
    govet:
      enable:
        - nilness
        - unusedwrite
    lll:
      line-length: 120
    nolintlint:
      require-explanation: true
      require-specific: true
    revive:
      rules:
        - name: blank-imports
        - name: context-as-argument
        - name: context-keys-type
        - name: dot-imports
        - name: error-return
        - name: error-strings
        - name: errorf
        - name: exported
          arguments:
            - disableStutteringCheck
        - name: increment-decrement
        - name: indent-error-flow
        - name: package-comments
        - name: range
        - name: receiver-naming
        - name: redefines-builtin-id
        - name: superfluous-else
        - name: time-naming
        - name: unexported-return
        - name: unreachable-code
        - name: var-declaration
    staticcheck:
      checks:
        - all
        # revive checks comment forms (ST1000, ST1020 to ST1022). ST1003 conflicts with Kafka's own names.
        - -ST1000
        - -ST1003
        - -ST1020
        - -ST1021
        - -ST1022
        # Positional or promoted fields are a matter of taste.
        - -QF1001
        - -QF1008
  exclusions:
    warn-unused: false
    rules:
      - path: _test\.go
        linters: [noctx, unparam, errcheck]
      # Tests may print, and may sleep to advance a synctest clock or to poll. No linter can distinguish that from
      # sleeping for synchronisation, so reviewers check it.
      - path: _test\.go|^internal/testutil/
        linters: [forbidigo]
      # Tests have tables and long inputs, and a struct tag cannot be split.
      - path: _test\.go|^compat/
        linters: [lll]
      - source: '`json:".*`$'
        linters: [lll]
      # Examples show user code, which may use the standard log package. So may small commands in modules of their own.
      - path: example_test\.go|^client/examples/|^compat/deploy/testcontainers/|^compat/clients/oldsarama/|^internal/tools/protogen/
        linters: [depguard]
      # Black-box programs print tables and pace real processes.
      - path: ^compat/
        linters: [forbidigo, noctx, unparam]

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
