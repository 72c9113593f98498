package ctl

import "github.com/spf13/cobra"

// @ describes one exit status for the man pages and the reference.
type exitStatus struct {
	status  int
	meaning string
}

// @ returns the exit statuses that c can produce.
func exitStatuses(c *cobra.Command) []exitStatus {
	list := []exitStatus{
		{exitOK, "success"},
		{exitFailure, "other failure, or confirmation declined"},
		{exitUsage, "invalid arguments, a missing or unreadable setting, or --yes is required"},
	}
	missing := exitStatus{exitNotFound, "the resource does not exist"}
	switch {
	case !c.Runnable() || c.HasSubCommands():
		return []exitStatus{list[0], list[2]}
	case serverOf(c) == noServer && c.Name() != "validate":
		if c.Name() != "ls" && c.HasParent() && (c.Parent().Name() == "context" || c.Parent().Name() == "token") {
			return append(list, missing)
		}
		return list
	}
	return append(list, exitStatus{exitUnreachable, "the server is unreachable"}, exitStatus{exitRejected, "the server rejected the request"}, missing,
		exitStatus{exitInterrupted, "interrupted before completion"})
}
