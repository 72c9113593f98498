package command

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/controller/pgstore"
	"github.com/felixlog/felix/server/internal/config"
	"github.com/felixlog/felix/server/internal/datadir"
	"github.com/felixlog/felix/server/internal/provision"
	"github.com/felixlog/felix/server/internal/recovery"
)

// transferFunc moves metadata between a locked data directory and a database. It returns a message for the operator.
type transferFunc func(context.Context, *recovery.State, pgstore.Database) (string, error)

func newPostgresCommand(p Process) *cobra.Command {
	cmd := &cobra.Command{
		Use: "postgres", Short: "Move a stopped cluster's metadata to or from Postgres",
		Args: noArgs, RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(
		newTransferCommand(p, "import", "Move this controller's metadata into an unused database", importMetadata),
		newTransferCommand(p, "export", "Move the metadata from the database into a new Raft log", exportMetadata),
	)
	return cmd
}

func importMetadata(ctx context.Context, s *recovery.State, db pgstore.Database) (string, error) {
	const next = "Run this command on every controller that has metadata, then start all nodes."
	if err := s.ImportToPostgres(ctx, db, time.Now()); errors.Is(err, pgstore.ErrSuperseded) {
		return "The database already has newer metadata from another controller.\n" + next, nil
	} else if err != nil {
		return "", err
	}
	return fmt.Sprintf("Imported version %d of cluster %s.\n%s", s.Image.Version(), s.Image.ClusterID(), next), nil
}

func exportMetadata(ctx context.Context, s *recovery.State, db pgstore.Database) (string, error) {
	if err := s.ExportFromPostgres(ctx, db, time.Now()); err != nil {
		return "", err
	}
	return fmt.Sprintf("Exported version %d of cluster %s.\n"+
		"Remove the Postgres settings from every controller, then start all nodes.",
		s.Image.Version(), s.Image.ClusterID()), nil
}

func newTransferCommand(p Process, name, summary string, transfer transferFunc) *cobra.Command {
	cmd := &cobra.Command{
		Use: name, Short: summary, Args: noArgs,
		Long: summary + ". Stop all nodes first, and give this\ncommand the same settings as felix serve, " +
			"including the Postgres URL. See docs/guides/postgres.md.",
	}
	flags := cmd.Flags()
	configFile := flags.String("config", "", "YAML configuration file; overrides "+config.FileEnv)
	config.AddFlags(flags)
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		l, err := config.Load(config.Sources{Flags: config.FlagValues(flags), ConfigFile: *configFile, Environ: p.Environ})
		if err != nil {
			return usageError(err)
		} else if !l.Config.Postgres.Enabled() {
			return usageError(errors.New("set postgres.url_path or FELIX_CONTROLPLANE_POSTGRES_URL"))
		}
		db, err := provision.PostgresDatabase(&l.Config.Postgres)
		if err != nil {
			return err
		}
		lock, err := datadir.AcquireExisting(l.Config.DataDir)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, lock.Release()) }()
		state, err := recovery.Check(l.Config.DataDir)
		if err != nil {
			return err
		}
		message, err := transfer(cmd.Context(), state, db)
		if err == nil {
			_, err = fmt.Fprintln(p.Out, message)
		}
		return err
	}
	return cmd
}
