// Package logpos describes positions in a log, as users give them to felixctl and the console.
package logpos
