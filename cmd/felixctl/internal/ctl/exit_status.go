package ctl

import (
	"github.com/spf13/cobra"

	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// exitStatus describes one exit status for the man pages and the reference.
type exitStatus struct {
	status  int
	meaning string
}

// exitStatuses returns the exit statuses that c can produce.
func exitStatuses(c *cobra.Command) []exitStatus {
	list := []exitStatus{
		{cli.ExitOK, "success"},
		{cli.ExitFailure, "other failure, or confirmation declined"},
		{cli.ExitUsage, "invalid arguments, a missing or unreadable setting, or --yes is required"},
	}
	missing := exitStatus{cli.ExitNotFound, "the resource does not exist"}
	switch {
	case !c.Runnable() || c.HasSubCommands():
		return []exitStatus{list[0], list[2]}
	case cli.ServerOf(c) == cli.NoServer && c.Name() != "validate":
		if c.Name() != "ls" && c.HasParent() && (c.Parent().Name() == "context" || c.Parent().Name() == "token") {
			return append(list, missing)
		}
		return list
	}
	return append(list, exitStatus{cli.ExitUnreachable, "the server is unreachable"},
		exitStatus{cli.ExitRejected, "the server rejected the request"}, missing,
		exitStatus{cli.ExitInterrupted, "interrupted before completion"})
}
