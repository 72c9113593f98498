// Package metadatapb contains the generated Protocol Buffers types of the metadata log. See controller/FORMAT.md.
package metadatapb

//go:generate go run -C ../../../internal/tools/protogen . controller/internal/metadatapb/metadata.proto
