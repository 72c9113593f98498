// Package command implements the command line of the felix binary. Programs call server.Main, which supplies the node
// that "felix serve" runs.
package command
