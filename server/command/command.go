package command

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"go.uber.org/zap"
	"golang.org/x/sys/unix"

	"github.com/felixlog/felix/internal/fileerr"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/logsink"
)

// Process holds the operating system inputs and outputs of Main. Args excludes the program name. StartTime is used
// for the startup duration metric.
type Process struct {
	Args      []string
	Environ   []string
	In        io.Reader
	Out       io.Writer
	Err       io.Writer
	Signals   <-chan os.Signal // requests to stop
	Reloads   <-chan os.Signal // requests to reload certificates and log levels
	StartTime time.Time
	// InForeground reports whether the process is the foreground job of a terminal, or was until that was closed. A
	// development node then stops on a request to reload, because SIGHUP also means a closed terminal. It may be nil.
	InForeground func() bool
}

// Server is the node that "felix serve" runs.
type Server struct {
	Version string
	// Run serves until a signal arrives. l is the configuration that src yielded.
	Run func(ctx context.Context, src config.Sources, l *config.Loaded, p Process) error
	// Logged is an error of Run that must not be printed, because the node has logged it.
	Logged error
}

// Exit statuses of the felix binary.
const (
	ExitOK      = 0
	ExitFailure = 1
	ExitUsage   = 2
	ExitRepair  = 6 // felix log: startup would repair a log
	ExitCorrupt = 7 // felix log: startup would reject a log, or records are damaged
)

// statusError is an error with an exit status. If quiet is set, the command has already reported the error.
type statusError struct {
	status int
	err    error
	quiet  bool
}

// Error returns the message of the underlying error.
func (e *statusError) Error() string { return e.err.Error() }

// Unwrap returns the underlying error.
func (e *statusError) Unwrap() error { return e.err }

func usageError(err error) error { return &statusError{status: ExitUsage, err: err} }

// Main runs the felix command line and returns the exit status of the process.
func Main(ctx context.Context, p Process, server Server) int {
	// The data directory holds keys, records and passwords, so make all files private, including those created by
	// libraries. The ready file and the exported CA certificate set their modes explicitly.
	unix.Umask(0o077)
	if isRedpandaCommand(p.Args) {
		_, _ = fmt.Fprintln(p.Err, "felix: this is Redpanda's command: remove it, set KAFKA_LISTENERS to its "+
			"--kafka-addr and KAFKA_ADVERTISED_LISTENERS to its --advertise-kafka-addr, and list each listener as "+
			"NAME:PLAINTEXT in KAFKA_LISTENER_SECURITY_PROTOCOL_MAP; see docs/guides/docker.md")
		return ExitUsage
	}
	root := newRootCommand(p, server)
	root.SetArgs(p.Args)
	root.SetOut(p.Out)
	root.SetErr(p.Err)
	cmd, err := root.ExecuteContextC(ctx)
	if err == nil {
		return ExitOK
	}
	var s *statusError
	if !errors.As(err, &s) {
		s = &statusError{status: ExitFailure, err: err}
	}
	if onlyReads(cmd) {
		err = fileerr.OnlyReading(err)
	}
	if !s.quiet {
		printError(p, fileerr.InDir(directoryOf(cmd), err))
	}
	return s.status
}

// Path returns the names of the subcommand that args select, such as "log" and "inspect". Flags may precede them.
func Path(args []string) []string {
	cmd, _, _ := newRootCommand(Process{}, Server{}).Find(args) // Main reports invalid arguments
	return strings.Fields(cmd.CommandPath())[1:]
}

// onlyReads reports whether cmd, with its flags, changes no files.
func onlyReads(cmd *cobra.Command) bool {
	switch cmd.CommandPath() {
	case "felix log inspect", "felix log verify", "felix init list", "felix probe":
		return true
	}
	dryRun, _ := cmd.Flags().GetBool("dry-run") // false if cmd has no such flag
	printConfig, _ := cmd.Flags().GetBool("print-config")
	return dryRun || printConfig
}

// directoryOf returns the directory in which cmd keeps its files according to its flags, or "".
func directoryOf(cmd *cobra.Command) string {
	for _, name := range []string{"dir", "data-dir"} { // felix init has both, and writes only to the first
		if flag := cmd.Flags().Lookup(name); flag != nil {
			return flag.Value.String()
		}
	}
	return ""
}

// printError prints the error that ends a command.
func printError(p Process, err error) {
	text := fmt.Appendln(nil, "felix:", fileerr.Explain(err, p.Environ))
	if logsink.IsJournal(p.Err, p.Environ) {
		text = logsink.WithPriority(zap.ErrorLevel, text)
	}
	// Standard error may be a pipe that is not being read, which must not keep the process alive.
	_, _ = logsink.New(p.Err).Write(text)
}

// isRedpandaCommand reports whether args come from a Compose file for Redpanda. Such files often have several words in
// one argument.
func isRedpandaCommand(args []string) bool {
	line := strings.TrimPrefix(strings.Join(args, " "), "rpk ")
	isShortForm := strings.HasPrefix(line, "start ") && strings.Contains(line, "-kafka-addr")
	return isShortForm || strings.HasPrefix(line, "redpanda ")
}

func newRootCommand(p Process, server Server) *cobra.Command {
	root := &cobra.Command{
		Use: "felix", Short: "Felix is a log server that speaks the Kafka protocol", Version: server.Version,
		SilenceUsage: true, SilenceErrors: true,
		Args: noArgs, RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	root.SetVersionTemplate("felix {{.Version}}\n")
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return usageError(fmt.Errorf("%w (see %s --help)", err, cmd.CommandPath()))
	})
	root.AddCommand(newServeCommand(p, server), newClusterCommand(p), newInitCommand(p), newLogCommand(p))
	root.AddCommand(newVersionCommand(p, server.Version), newRestoreCommand(p), newPostgresCommand(p),
		newProbeCommand(p.Environ))
	return root
}

func newVersionCommand(p Process, version string) *cobra.Command {
	return &cobra.Command{
		Use: "version", Short: "Print the version", Args: noArgs,
		RunE: func(*cobra.Command, []string) error {
			_, err := fmt.Fprintln(p.Out, "felix", version)
			return err
		},
	}
}

func newServeCommand(p Process, server Server) *cobra.Command {
	var configFile string
	var printConfig bool
	serve := &cobra.Command{
		Use: "serve", Short: "Run the server",
		Long: `Run the server.

With no settings, Felix runs in development mode and stores its data in ./data:

  127.0.0.1:9092  Kafka, without TLS or authentication
  127.0.0.1:5000  native protocol, with the token in ./data/dev/token
  127.0.0.1:8443  control-plane API, with the token in ./data/dev/api-token
  127.0.0.1:8081  schema registry
  127.0.0.1:8082  HTTP API for records, queues and caches
  127.0.0.1:8180  metrics and health probes

If another program has one of these ports, the registry and the HTTP API stay off, and the other
listeners move. Only port 9092 must be free.

Flags override environment variables, which override the --config file. See
docs/reference/configuration.md for all settings. SIGINT or SIGTERM starts a graceful shutdown.
SIGHUP reloads certificates and log levels, but stops a development node in the foreground of a
terminal.`,
		Args: noArgs,
	}
	serve.Flags().StringVar(&configFile, "config", "", "YAML configuration file; overrides "+config.FileEnv)
	serve.Flags().BoolVar(&printConfig, "print-config", false, "print every setting with its origin and exit")
	config.AddFlags(serve.Flags())
	serve.RunE = func(cmd *cobra.Command, _ []string) error {
		src := config.Sources{
			Flags: config.FlagValues(cmd.Flags()), Environ: p.Environ,
			ConfigFile: configFile, ConfigFlagGiven: cmd.Flags().Changed("config"),
		}
		l, err := config.Load(src)
		if printConfig && l != nil { // print even if validation failed, to help find the conflict
			for _, w := range l.Warnings {
				_, _ = fmt.Fprintln(p.Err, "felix: warning:", w)
			}
			if err := l.Print(p.Out); err != nil {
				return err
			}
		}
		if err != nil {
			return usageError(err)
		}
		if printConfig {
			return nil
		}
		err = server.Run(cmd.Context(), src, l, p)
		if errors.Is(err, server.Logged) {
			return &statusError{status: ExitFailure, err: err, quiet: true}
		}
		return fileerr.InDir(l.Config.DataDir, err)
	}
	return serve
}

// noArgs is cobra.NoArgs with the exit status for usage errors.
func noArgs(cmd *cobra.Command, args []string) error {
	if err := cobra.NoArgs(cmd, args); err != nil {
		return usageError(err)
	}
	return nil
}
