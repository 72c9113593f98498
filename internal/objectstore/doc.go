// Package objectstore stores named objects in a directory or an S3-compatible service.
package objectstore
