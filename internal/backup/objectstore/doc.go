// Package objectstore implements backup.Store for directories and S3-compatible services.
package objectstore
