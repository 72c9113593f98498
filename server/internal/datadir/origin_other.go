//go:build !linux

package datadir

// Origin returns "". These platforms have no BootID, so every unclean start already counts as a possible loss.
func Origin(string) string { return "" }
