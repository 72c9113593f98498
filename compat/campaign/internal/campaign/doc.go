// Package campaign provides the parts shared by all campaigns: options, server restarts, producers, the log checker
// and the ledger of results.
package campaign
