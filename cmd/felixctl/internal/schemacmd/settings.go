package schemacmd

import (
	"context"
	"net/http"
	"net/url"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// setting is an option of a subject, or of the tenant if the subject is empty.
type setting struct {
	name           string // of the command, and of the field in a PUT
	path, getField string
	values         cli.Enum
}

const modeReadOnly, modeReadWrite, modeImport = "READONLY", "READWRITE", "IMPORT"

var (
	level = setting{"compatibility", "/config", "compatibilityLevel", cli.Enum{
		"FULL", "BACKWARD", "FORWARD", "FULL_TRANSITIVE", "BACKWARD_TRANSITIVE", "FORWARD_TRANSITIVE", "NONE",
	}}
	mode = setting{"mode", "/mode", "mode", cli.Enum{modeReadOnly, modeReadWrite, modeImport}}
)

func (s *setting) pathOf(subject string) string {
	if subject == "" {
		return s.path
	}
	return s.path + "/" + strings.ReplaceAll(url.PathEscape(subject), ".", "%2E") // "." must not mean the tenant
}

func versionsPath(subject string) string { return "/subjects/" + url.PathEscape(subject) + "/versions" }

// get returns the value, which is empty if the subject inherits it, and all fields of the response.
func (s *setting) get(ctx context.Context, c *sr.Client, subject string) (value string, fields map[string]any, _ error) {
	err := c.Do(ctx, http.MethodGet, s.pathOf(subject), nil, &fields)
	value, _ = fields[s.getField].(string)
	return value, fields, ignore(err, sr.ErrSubjectNotFound, sr.ErrSubjectLevelCompatibilityNotConfigured,
		sr.ErrSubjectLevelModeNotConfigured)
}

// set stores a value. An empty one restores the inherited value.
func (s *setting) set(ctx context.Context, c *sr.Client, subject, value string) error {
	if value == "" {
		return ignore(c.Do(ctx, http.MethodDelete, s.pathOf(subject), nil, nil), sr.ErrSubjectNotFound)
	}
	return c.Do(ctx, http.MethodPut, s.pathOf(subject), map[string]string{s.name: value}, nil)
}

func (a *app) settingCommand(s *setting) *cobra.Command {
	cmd := &cobra.Command{
		Use: s.name + " [SUBJECT]", Short: "Show or set the " + s.name + " of a subject or the tenant",
		Args:    cli.OptionalArg,
		Example: "  felixctl schema " + s.name + " orders-value --set " + strings.ToLower(s.values[0]),
	}
	set := cmd.Flags().String("set", "", "new `value`: "+strings.ToLower(strings.Join(s.values, ", ")))
	s.values.RegisterCompletion(cmd, "set")
	reset := cmd.Flags().Bool("reset", false, "use the tenant's value for a subject, or the default for the tenant")
	var force bool
	if s == &mode {
		cmd.Flags().BoolVar(&force, "force", false, "allow --set import although schemas exist")
	}
	cmd.RunE = a.withRegistry(func(ctx context.Context, c *sr.Client, args []string) (err error) {
		subject, value := strings.Join(args, ""), ""
		if force {
			ctx = sr.WithParams(ctx, sr.Force)
		}
		if cmd.Flags().Changed("set") {
			if *reset {
				return cli.UsageErrorf("--set and --reset are mutually exclusive")
			}
			if value, err = s.values.Parse("set", *set); err != nil {
				return err
			}
		}
		if value != "" || *reset {
			if err := s.set(ctx, c, subject, value); err != nil {
				return err
			}
		}
		if value, _, err = s.get(sr.WithParams(ctx, sr.DefaultToGlobal), c, subject); err != nil {
			return err
		}
		return a.PrintDone(map[string]string{"subject": subject, s.name: value}, "%s", value)
	})
	return cmd
}
