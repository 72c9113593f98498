// Command protogen compiles the .proto files given as arguments and writes a .pb.go file next to each. It does the work
// of protoc and protoc-gen-go, but needs only Go.
package main

import (
	"context"
	"errors"
	"log"
	"os"
	"path/filepath"

	"github.com/bufbuild/protocompile"
	gengo "google.golang.org/protobuf/cmd/protoc-gen-go/internal_gengo"
	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/pluginpb"
)

// root is the repository root, relative to this module. Arguments are relative to it.
const root = "../../.."

func main() {
	for _, path := range os.Args[1:] {
		if err := generate(path); err != nil {
			log.Fatal(err)
		}
	}
}

// generate compiles one file, which must not import others.
func generate(path string) error {
	compiler := protocompile.Compiler{
		Resolver:       &protocompile.SourceResolver{ImportPaths: []string{root}},
		SourceInfoMode: protocompile.SourceInfoStandard,
	}
	files, err := compiler.Compile(context.Background(), path)
	if err != nil {
		return err
	}
	plugin, err := protogen.Options{}.New(&pluginpb.CodeGeneratorRequest{
		FileToGenerate: []string{path},
		Parameter:      new("paths=source_relative"),
		ProtoFile:      []*descriptorpb.FileDescriptorProto{protodesc.ToFileDescriptorProto(files[0])},
	})
	if err != nil {
		return err
	}
	gengo.GenerateFile(plugin, plugin.Files[0])
	resp := plugin.Response()
	if resp.Error != nil {
		return errors.New(resp.GetError())
	}
	name, content := filepath.Join(root, resp.File[0].GetName()), resp.File[0].GetContent()
	// Rewriting an unchanged file would disturb a build that is reading it, and discard cached test results.
	if old, err := os.ReadFile(name); err == nil && string(old) == content {
		return nil
	}
	return os.WriteFile(name, []byte(content), 0o644)
}
