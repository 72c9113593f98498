// Package archive converts between logs and the messages and objects of package backup.
package archive
