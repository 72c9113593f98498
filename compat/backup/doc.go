// Package backup tests felixctl backup and felix restore with real clusters and an S3 server.
package backup
