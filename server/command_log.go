package server

import (
	"cmp"
	"errors"
	"fmt"

	"github.com/felixlog/felix/log"
	"github.com/felixlog/felix/server/internal/logtool"
	"github.com/spf13/cobra"
)

func newLogCommand(p Process) *cobra.Command {
	group := &cobra.Command{
		Use: "log", Short: "Check the logs of a stopped node", Args: noArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	group.AddCommand(
		newLogCheckCommand(p, false, "inspect", "Show what startup recovery would do",
			"Run startup recovery on each log without writing anything, and report the result."),
		newLogCheckCommand(p, true, "verify", "Verify all checksums",
			"Like inspect, but also read every segment and verify every checksum."),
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
  7  startup would reject a log, or a log opens but has damaged records (found only by verify)`,
	}
	cmd.Flags().StringVar(&check.DataDir, "data-dir", "", "data directory (default data)")
	cmd.Flags().StringVarP(&output, "output", "o", "table", "output `format`: table or json")
	cmd.Flags().BoolVar(&check.Segments, "segments", false, "also list segments (always included in json)")
	cmd.Flags().BoolVar(&check.RepairChecksumTail, "repair-checksum-tail", false,
		"assume that storage.repair_checksum_tail is enabled")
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

// verdictError returns an error that carries the exit status for v. It is quiet because the report is already
// printed.
func verdictError(v log.Verdict) error {
	switch v {
	case log.Clean:
		return nil
	case log.WouldRepair:
		return &statusError{status: exitRepair, err: errors.New("startup would repair a log"), quiet: true}
	case log.Damaged:
		return &statusError{status: exitCorrupt, err: errors.New("records are damaged"), quiet: true}
	default:
		return &statusError{status: exitCorrupt, err: errors.New("startup would reject a log"), quiet: true}
	}
}
