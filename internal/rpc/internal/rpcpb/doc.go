// Package rpcpb contains the generated Protocol Buffers types of the calls between nodes.
package rpcpb

//go:generate go run -C ../../../tools/protogen . internal/rpc/internal/rpcpb/rpc.proto
