// Package delayed counts the delayed jobs that moving a queue would drop, for felixctl and the console.
//
// This package may change in any release.
package delayed
