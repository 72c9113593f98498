// Package devlink lets felixctl find the credentials of the user's development node, wherever its data directory is.
// The first node that is configured with the default API address keeps a symbolic link to its context file in the
// user's home directory.
package devlink
