package schemacmd

import (
	"cmp"
	"context"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/textfile"
	"github.com/felixlog/felix/schemas/format"
)

var (
	typeByExtension = map[string]string{".avsc": "avro", ".avro": "avro", ".proto": "protobuf", ".json": "json"}
	referenceSyntax = regexp.MustCompile(`^([^=]+)=(.+?)(?::(\d{1,9}))?$`)
)

// withSchemaFile completes cmd, whose arguments are SUBJECT and FILE.
func (a *app) withSchemaFile(
	cmd *cobra.Command, work func(ctx context.Context, c *sr.Client, subject string, s sr.Schema) error,
) *cobra.Command {
	typeFlag := cmd.Flags().String("type", "", "avro, protobuf or json; the default depends on the extension: "+
		".avsc, .proto or .json")
	cli.CompleteFlag(cmd, "type", "avro", "protobuf", "json")
	references := cmd.Flags().StringArray("reference", nil,
		"resolve a type name, import or $ref, as `NAME=SUBJECT[:VERSION]` (repeatable)")
	cmd.Args = cli.ExactArgs(2)
	cmd.RunE = a.withRegistry(func(ctx context.Context, c *sr.Client, args []string) error {
		text, err := cli.ReadLimited(args[1], format.MaxBytes)
		if err != nil {
			return cli.WithStatus(cli.ExitUsage, err)
		}
		if text, err = textfile.ToUTF8(text); err != nil { // the client would replace those characters
			return cli.UsageErrorf("%s: %w", args[1], err)
		}
		s := sr.Schema{Schema: string(text)}
		name := cmp.Or(*typeFlag, typeByExtension[filepath.Ext(args[1])])
		if name == "" || s.Type.UnmarshalText([]byte(name)) != nil {
			return cli.UsageErrorf("specify the type of %s with --type avro, protobuf or json", args[1])
		}
		for _, ref := range *references {
			m := referenceSyntax.FindStringSubmatch(ref)
			if m == nil {
				return cli.UsageErrorf("invalid --reference %q: expected NAME=SUBJECT[:VERSION]", ref)
			}
			version, _ := strconv.Atoi(cmp.Or(m[3], "-1"))
			s.References = append(s.References, sr.SchemaReference{Name: m[1], Subject: m[2], Version: version})
		}
		return work(ctx, c, args[0], s)
	})
	return cmd
}

func (a *app) registerCommand() *cobra.Command {
	return a.withSchemaFile(&cobra.Command{
		Use: "register SUBJECT FILE", Short: "Add a schema to a subject, unless the subject has it",
		Example: "  felixctl schema register orders-value order.avsc\n" +
			"  felixctl schema register bills-value bill.proto --reference money.proto=money:1",
	}, func(ctx context.Context, c *sr.Client, subject string, s sr.Schema) error {
		if _, err := c.RegisterSchema(ctx, subject, s, -1, -1); err != nil {
			return err
		}
		stored, err := c.LookupSchema(ctx, subject, s) // other registries return only the ID above
		if err != nil {
			return err
		}
		return a.PrintDone(rowOf(storedSchema{SubjectSchema: stored}), "schema %d is version %d of %s", stored.ID,
			stored.Version, subject)
	})
}

func (a *app) checkCommand() *cobra.Command {
	return a.withSchemaFile(&cobra.Command{
		Use: "check SUBJECT FILE", Short: "Check a schema's compatibility without registering it",
		Long:    "Check a schema against the subject's compatibility level. The exit status is 4 if it is incompatible.",
		Example: "  felixctl schema check orders-value order.avsc",
	}, func(ctx context.Context, c *sr.Client, subject string, s sr.Schema) error {
		const allVersions = -2 // those that the level requires
		result, err := c.CheckCompatibility(sr.WithParams(ctx, sr.Verbose), subject, allVersions, s)
		if err != nil {
			return err
		}
		if !result.Is {
			return cli.RejectedErrorf("the schema is incompatible with %s: %s", subject, strings.Join(result.Messages, "; "))
		}
		return a.PrintDone(map[string]any{"subject": subject, "compatible": true},
			"the schema is compatible with %s", subject)
	})
}
