package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"sync"

	"github.com/felixlog/felix/internal/contexts"
	"github.com/felixlog/felix/internal/pace"
	"github.com/felixlog/felix/internal/version"
)

// Version is the release version, followed by "+" and the commit if that is known.
var Version = version.String()

// Process holds the arguments (without the program name), environment and standard streams of one invocation.
type Process struct {
	Args    []string
	Environ []string
	In      io.Reader
	Out     io.Writer
	Err     io.Writer
	// InTerminal, OutTerminal and ErrTerminal report whether each stream is a terminal.
	InTerminal, OutTerminal, ErrTerminal bool
}

// App holds the state that all commands share during one felixctl invocation.
type App struct {
	Proc  Process
	errMu sync.Mutex // serializes writes to standard error
	Settings
	Context         ContextSettings // the context in effect, or nil
	implicitContext bool            // the user selected no context
	contextHint     string          // names the selected context in errors, if the addresses come from it
	addressHint     string          // explains an address that belongs to another listener

	Control      *App   // settings for the control API of the command's cluster, or nil if it is unknown
	TargetTenant string // --in-tenant
	ControlOnly  bool   // a command marked by WithControlFallback must not use the Kafka listener

	// Clock measures --timeout for the Kafka listener. It stops while a lookup or a transfer is making progress.
	Clock pace.Clock
}

// WithKafkaTimeout returns a context that expires after --timeout without progress on the Kafka connections.
func (a *App) WithKafkaTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return a.Clock.WithTimeout(ctx, a.Timeout)
}

// WantsJSON reports whether --json or -o json was given.
func (a *App) WantsJSON() bool { return a.asJSON || a.output == OutputJSON }

// Values of the --output flag.
const (
	outputTable = "table"
	OutputJSON  = "json"
)

// validateOutput returns a usage error if --output has an unknown value.
func (a *App) validateOutput() error {
	if a.output != outputTable && a.output != OutputJSON {
		return UsageErrorf("invalid -o %q: must be table or json", a.output)
	}
	return nil
}

type environ map[string]string

// parseEnviron also accepts the variable that matches each flag, such as FELIX_TENANT for FELIX_AUTH_TENANT.
func parseEnviron(list []string) environ {
	env := contexts.ParseEnviron(list)
	for _, s := range settingTable[1:] { // FELIX_CONFIG names the server's configuration file
		env[s.envVar] = cmp.Or(env[s.envVar], env["FELIX_"+strings.ToUpper(strings.ReplaceAll(s.flag, "-", "_"))])
	}
	return env
}

// Confirm asks the user to approve action, such as "permanently delete orders", and returns an error if they decline.
// --yes skips the prompt and is required unless both standard input and output are terminals.
func (a *App) Confirm(action string) error {
	if a.yes {
		return nil
	}
	if !a.Proc.InTerminal || !a.Proc.OutTerminal {
		return UsageErrorf("confirmation required: to %s, pass --yes", action)
	}
	if _, err := fmt.Fprintf(a.Proc.Err, "%s%s? [y/N] ", strings.ToUpper(action[:1]), action[1:]); err != nil {
		return err
	}
	var reply string
	if _, err := fmt.Fscanln(a.Proc.In, &reply); err != nil && !errors.Is(err, io.EOF) && reply == "" {
		reply = "n" // an empty line means no
	}
	if r := strings.ToLower(reply); r != "y" && r != "yes" {
		return WithStatus(ExitFailure, errors.New("not confirmed; nothing was changed"))
	}
	return nil
}
