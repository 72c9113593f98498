// Package units parses the sizes and ages that users enter in felixctl and the console.
package units
