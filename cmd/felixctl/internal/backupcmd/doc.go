// Package backupcmd implements "felixctl backup".
package backupcmd
