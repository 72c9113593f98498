// Package recovery checks that the parts of a data directory agree with each other, and repairs them.
//
// Startup, "felix log verify" and "felix log repair" all begin with Check, so they reach the same verdict. The
// reference for the checks is the catalog, a copy of the metadata that is stored with the logs. A repair moves or
// copies each damaged file to quarantine/ before replacing it, and can be repeated if it is interrupted.
//
// The caller must hold the data directory's lock. See docs/guides/recovery.md and FORMAT.md.
package recovery
