package command

import (
	"cmp"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/server/internal/logtool"
	"github.com/felixlog/felix/server/internal/recovery"
)

func newLogCommand(p Process) *cobra.Command {
	group := &cobra.Command{
		Use: "log", Short: "Check and repair the data directory of a stopped node", Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	group.AddCommand(
		newLogCheckCommand(p, false, "inspect", "Show what startup recovery would do",
			"Run startup recovery on each log without writing anything, and report the result."),
		newLogCheckCommand(p, true, "verify", "Verify all checksums",
			"Like inspect, but also read every segment and verify every checksum."),
		newLogRepairCommand(p),
		newRecoverQuorumCommand(p),
	)
	return group
}

func newLogCheckCommand(p Process, verify bool, name, short, long string) *cobra.Command {
	check := logtool.Check{InspectOptions: log.InspectOptions{VerifyAll: verify}, Out: p.Out, Progress: p.Err}
	var output string
	cmd := &cobra.Command{
		Use: name + " [DATA-DIR] [TOPIC-ID[/PARTITION]...]", Short: short,
		Long: long + ` The node must be stopped.

TOPIC-ID is a directory name under shards/, or the base64 topic ID that Kafka's tools print.

Exit status:
  0  all logs are clean
  1  the files cannot be read, or this is not a Felix data directory
  6  startup would repair a log without losing synced records (a torn tail or a missing index)
  7  startup would fail or reject a log, or records are damaged or missing; see felix log repair`,
	}
	cmd.Flags().StringVar(&check.DataDir, "data-dir", "", "data directory (default data)")
	cmd.Flags().StringVarP(&output, "output", "o", "table", "output `format`: table or json")
	cmd.Flags().BoolVar(&check.Segments, "segments", false, "also list segments (always included in json)")
	cmd.RunE = func(_ *cobra.Command, args []string) (err error) {
		if output != "table" && output != "json" {
			return usageError(fmt.Errorf("-o must be table or json, not %q", output))
		}
		if check.DataDir == "" && len(args) > 0 {
			check.DataDir, args = args[0], args[1:]
		}
		check.DataDir, check.JSON = cmp.Or(check.DataDir, "data"), output == "json"
		if check.Shards, err = logtool.ParseShards(args); err != nil {
			return usageError(err)
		}
		verdict, err := check.Run()
		if err != nil {
			return err
		}
		return verdictError(verdict)
	}
	return cmd
}

func newLogRepairCommand(p Process) *cobra.Command {
	repair := logtool.Repair{In: p.In, Out: p.Out, Progress: p.Err}
	cmd := &cobra.Command{
		Use: "repair [DATA-DIR]", Short: "Restore service after files were damaged or lost",
		Long: `Verify the data directory, show what a repair would lose, and apply it after confirmation. The node
must be stopped. Intact records keep their offsets, and replaced files are kept in quarantine/.
See docs/guides/recovery.md.

Exit status:
  0  the directory was repaired, or needs no repair
  1  the repair failed; it is safe to run it again
  7  a repair is needed but was not applied`,
	}
	flags := cmd.Flags()
	flags.StringVar(&repair.DataDir, "data-dir", "", "data directory (default data)")
	flags.BoolVarP(&repair.Yes, "yes", "y", false, "apply the plan without asking")
	dryRun := flags.Bool("dry-run", false, "print the plan and change nothing")
	flags.StringVar(&repair.Tenant, "tenant", "recovered", "tenant for topics whose metadata is lost")
	lastCopy := flags.String("last-copy", "",
		"give up the replicated `batch` that felixctl cluster status names, as --last-copy=TOPIC-ID/PARTITION@OFFSET")
	flags.Lookup("last-copy").NoOptDefVal = logtool.OnlyDamage
	names := flags.StringToString("name", nil, "`TOPIC-ID=NAME` for a topic whose metadata is lost; repeatable")
	flags.StringVar((*string)(&repair.NodeID), "node-id", "node-1", "the node's ID, if no file records it")
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if repair.DataDir == "" && len(args) > 0 {
			repair.DataDir, args = args[0], args[1:]
		}
		if len(args) > 0 && *lastCopy == logtool.OnlyDamage {
			return usageError(errors.New("write the batch after an equals sign: --last-copy=TOPIC-ID/PARTITION@OFFSET"))
		}
		if len(args) > 0 {
			return usageError(fmt.Errorf("unexpected argument %q: repair applies to the whole directory", args[0]))
		}
		if repair.Names, err = logtool.ParseNames(*names); err != nil {
			return usageError(err)
		}
		if flags.Changed("last-copy") {
			if repair.LastCopy, err = logtool.ParseLastCopy(*lastCopy); err != nil {
				return usageError(err)
			}
		}
		if *dryRun {
			repair.Yes, repair.In = false, nil
		}
		repair.DataDir, repair.Now = cmp.Or(repair.DataDir, "data"), time.Now()
		if err = repair.Run(cmd.Context()); errors.Is(err, logtool.ErrNotConfirmed) {
			return &statusError{status: ExitCorrupt, err: err, quiet: *dryRun}
		} else if errors.Is(err, logtool.ErrReplicated) || errors.Is(err, logtool.ErrMissing) ||
			errors.Is(err, recovery.ErrLastCopy) {
			return &statusError{status: ExitCorrupt, err: err}
		}
		return err
	}
	return cmd
}

func newRecoverQuorumCommand(p Process) *cobra.Command {
	repair := logtool.Repair{In: p.In, Out: p.Out, Progress: p.Err}
	cmd := &cobra.Command{
		Use: "recover-quorum DATA-DIR", Short: "Restart a cluster that has permanently lost most of its controllers",
		Long: `Make this node the only controller of its cluster. Stop all nodes first, and run the command on one
controller only: the one for which --dry-run prints the highest metadata version. Changes that this
node has not received are lost. See docs/guides/recovery.md.`,
	}
	cmd.Flags().BoolVarP(&repair.Yes, "yes", "y", false, "apply the plan without asking")
	dryRun := cmd.Flags().Bool("dry-run", false, "print the plan and change nothing")
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		if len(args) != 1 {
			return usageError(errors.New("expected one data directory"))
		}
		if *dryRun {
			repair.Yes, repair.In = false, nil
		}
		repair.DataDir, repair.Now = args[0], time.Now()
		if err := repair.RecoverQuorum(); !*dryRun || !errors.Is(err, logtool.ErrNotConfirmed) {
			return err
		}
		return nil
	}
	return cmd
}

// verdictError returns an error that carries the exit status for v. It is quiet because the report is already
// printed.
func verdictError(v log.Verdict) error {
	switch v {
	case log.Clean:
		return nil
	case log.WouldRepair:
		return &statusError{status: ExitRepair, err: errors.New("startup would repair a log"), quiet: true}
	case log.Damaged:
		return &statusError{status: ExitCorrupt, err: errors.New("records are damaged"), quiet: true}
	default:
		return &statusError{status: ExitCorrupt, err: errors.New("startup would reject a log"), quiet: true}
	}
}
