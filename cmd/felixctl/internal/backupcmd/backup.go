package backupcmd

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/backup"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
	"github.com/felixlog/felix/internal/objectstore"
	"github.com/felixlog/felix/internal/units"
)

// app adds this package's commands to the shared CLI state.
type app struct{ *cli.App }

// Commands returns the package's commands.
func Commands(shared *cli.App) []*cobra.Command {
	a := &app{shared}
	return cli.ForServer(cli.ControlServer, a.backupCommand())
}

func (a *app) backupCommand() *cobra.Command {
	list := &cobra.Command{
		Use: "ls LOCATION", Aliases: []string{"list"}, Short: "List complete backups", Args: cli.ExactArgs(1),
		Example: "  felixctl backup ls /mnt/backups/felix",
	}
	list.RunE = a.withRepository(retryFlag(list, storeRetryUsage), a.listBackups)
	return cli.ParentCommand("backup", "Create, verify and delete backups", []string{"backups"},
		a.backupCreateCommand(), list, a.backupVerifyCommand(), a.backupPruneCommand())
}

const storeRetryUsage = "how long to repeat a request that the object store fails"

// retryFlag adds the flag --retry to cmd.
func retryFlag(cmd *cobra.Command, usage string) *time.Duration {
	retry := new(time.Duration)
	cli.DurationVar(cmd.Flags(), retry, "retry", objectstore.DefaultRetryLimit, usage)
	return retry
}

// withRepository returns a cobra RunE function that calls work with the location in the first argument.
func (a *app) withRepository(
	retry *time.Duration, work func(context.Context, *backup.Repository) error,
) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		store, err := objectstore.Open(args[0])
		if err != nil {
			return cli.UsageErrorf("%w", err)
		}
		progress := backup.NewProgress(func(line string) { a.Infof("%s", line) })
		store = objectstore.WithRetries(store, objectstore.RetryOptions{Limit: *retry, OnRetry: progress.Retrying})
		repo := &backup.Repository{Store: store, Location: objectstore.Location(args[0]), Progress: progress}
		return work(cmd.Context(), repo)
	}
}

// requireWritableLocation returns a cobra PreRunE function that rejects a directory on Windows, which cannot sync one.
// The command would otherwise fail only after its first change.
func requireWritableLocation(goos string) func(*cobra.Command, []string) error {
	return func(_ *cobra.Command, args []string) error {
		if _, isDirectory := objectstore.Directory(args[0]); isDirectory && goos == "windows" {
			return cli.UsageErrorf("on Windows, felixctl cannot create or delete backups in a directory: " +
				"use S3 (s3://BUCKET/PREFIX), or run the command on Linux or macOS")
		}
		return nil
	}
}

type backupSummary struct {
	ID         string `json:"id"`
	Location   string `json:"location"`
	ClusterID  string `json:"cluster_id"`
	Logs       int    `json:"logs"`
	Bytes      int64  `json:"size_bytes"`
	AddedBytes int64  `json:"added_bytes"`
	// A restore writes DiskBytes for one replica of each log. TieredBytes go to the object store, or to the disks too.
	DiskBytes   int64 `json:"restore_disk_bytes"`
	TieredBytes int64 `json:"restore_tiered_bytes"`
}

func summarizeBackup(repo *backup.Repository, m *backup.Manifest) backupSummary {
	total, added := m.Size()
	s := backupSummary{
		ID: m.ID, Location: repo.Location, ClusterID: m.ClusterID, Logs: len(m.Logs), Bytes: total, AddedBytes: added,
	}
	s.DiskBytes, s.TieredBytes = m.RestoredSize()
	return s
}

// restoreNeeds describes the space that a restore needs.
func (s backupSummary) restoreNeeds() string {
	text := "a restore needs " + units.FormatBytes(s.DiskBytes) +
		" of disk on a node that has a replica of every partition"
	if s.TieredBytes > 0 {
		text += fmt.Sprintf(", and %s in the object store of tiered storage; without one, it needs %s of disk",
			units.FormatBytes(s.TieredBytes), units.FormatBytes(s.DiskBytes+s.TieredBytes))
	}
	return text
}

func (a *app) backupCreateCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "create LOCATION", Short: "Back up the running cluster", Args: cli.ExactArgs(1),
		Long: "Back up the running cluster. Only records that the previous backup lacks are copied, and an interrupted\n" +
			"backup is continued. The backup contains the private signing keys. Restore it with felix restore.\n\n" +
			objectstore.Help,
		Example: "  felixctl backup create /mnt/backups/felix",
		PreRunE: requireWritableLocation(runtime.GOOS),
	}
	full := cmd.Flags().Bool("full", false, "copy everything, without using earlier backups")
	retry := retryFlag(cmd, "how long to wait for an unavailable partition, node or object store")
	cmd.RunE = a.withRepository(retry, func(ctx context.Context, repo *backup.Repository) error {
		source := &backupSource{app: a.App, retry: *retry}
		defer source.close()
		m, err := repo.Create(ctx, source, time.Now(), *full)
		if err != nil {
			return err
		}
		s := summarizeBackup(repo, m)
		return a.PrintDone(s, "created backup %s in %s: %s, of which %s is new; %s", s.ID, s.Location,
			units.FormatBytes(s.Bytes), units.FormatBytes(s.AddedBytes), s.restoreNeeds())
	})
	return cmd
}

func (a *app) listBackups(ctx context.Context, repo *backup.Repository) error {
	list, err := repo.List(ctx)
	if err != nil {
		return err
	}
	if !a.WantsJSON() {
		a.Infof("backups in %s:", repo.Location)
	}
	out := a.NewListWriter("ID", "CLUSTER", "LOGS", "SIZE", "ADDED")
	var problems []error // one damaged manifest must not hide the other backups
	for _, id := range list {
		m, err := repo.Load(ctx, id)
		if err == nil {
			s := summarizeBackup(repo, m)
			err = out.Add(s, id, s.ClusterID, strconv.Itoa(s.Logs), units.FormatBytes(s.Bytes), units.FormatBytes(s.AddedBytes))
		}
		if problems = append(problems, err); objectstore.IsTemporary(err) {
			break // each further manifest would take as long to fail
		}
	}
	return errors.Join(append(problems, out.Finish())...)
}

func (a *app) backupVerifyCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "verify LOCATION", Short: "Read a backup and verify all checksums", Args: cli.ExactArgs(1),
		Example: "  felixctl backup verify /mnt/backups/felix",
	}
	id := cmd.Flags().String("backup", "", "`ID` of the backup (default the newest)")
	retry := retryFlag(cmd, storeRetryUsage)
	cmd.RunE = a.withRepository(retry, func(ctx context.Context, repo *backup.Repository) error {
		m, err := repo.Load(ctx, *id)
		if err != nil {
			return err
		}
		if err := repo.Verify(ctx, m); backup.IsDamaged(err) {
			return fmt.Errorf("%w; replace a damaged backup with felixctl backup create --full", err)
		} else if err != nil {
			return fmt.Errorf("the verification could not finish: %w", err)
		}
		return a.PrintDone(summarizeBackup(repo, m), "backup %s in %s is intact", m.ID, repo.Location)
	})
	return cmd
}

func (a *app) backupPruneCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "prune LOCATION", Short: "Delete all but the newest backups", Args: cli.ExactArgs(1),
		Example: "  felixctl backup prune /mnt/backups/felix --keep 7",
		PreRunE: requireWritableLocation(runtime.GOOS),
	}
	keep := cmd.Flags().Int("keep", 0, "number of backups to keep (required)")
	retry := retryFlag(cmd, storeRetryUsage)
	cmd.RunE = a.withRepository(retry, func(ctx context.Context, repo *backup.Repository) error {
		if *keep < 1 {
			return cli.UsageErrorf("--keep must be at least 1")
		}
		list, err := repo.List(ctx)
		if err != nil {
			return err
		} else if len(list) == 0 {
			return cli.NotFoundErrorf("%s has no complete backup", repo.Location)
		}
		n := max(0, len(list)-*keep)
		action := "permanently delete " + units.CountNoun(n, "backup") + " older than " + list[n] + " in " + repo.Location
		others, err := ofOtherClusters(ctx, repo, list[:n], list[len(list)-1])
		if err != nil {
			return fmt.Errorf("%w; nothing was deleted", err)
		}
		if len(others) > 0 {
			a.Warnf("these backups will be deleted, and are of another cluster than the newest one: %s",
				strings.Join(others, ", "))
			action += fmt.Sprintf(", including %d of another cluster", len(others))
		}
		if n > 0 { // otherwise only objects that no backup uses are deleted
			if err := a.Confirm(action); err != nil {
				return err
			}
		}
		freed, err := repo.Prune(ctx, list[n])
		if err != nil {
			return err
		}
		return a.PrintDone(map[string]any{"location": repo.Location, "deleted": list[:n], "freed_bytes": freed},
			"deleted %s and freed %s in %s", units.CountNoun(n, "backup"), units.FormatBytes(freed), repo.Location)
	})
	return cmd
}

// ofOtherClusters names those of the given backups whose cluster ID differs from that of the backup newest. It omits
// the ones with a damaged manifest, which prune must still be able to delete.
func ofOtherClusters(
	ctx context.Context, repo *backup.Repository, backups []string, newest string,
) (names []string, _ error) {
	current, err := repo.Load(ctx, newest)
	if err != nil {
		return nil, err
	}
	for _, id := range backups {
		switch m, err := repo.Load(ctx, id); {
		case backup.IsDamaged(err):
		case err != nil:
			return nil, err
		case m.ClusterID != current.ClusterID:
			names = append(names, id+" (cluster "+m.ClusterID+")")
		}
	}
	return names, nil
}
