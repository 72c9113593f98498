package format

import (
	"errors"
	"slices"
	"strings"

	"github.com/bufbuild/protocompile"
	_ "google.golang.org/genproto/googleapis/type/calendarperiod" // built-in import
	_ "google.golang.org/genproto/googleapis/type/color"          // built-in import
	_ "google.golang.org/genproto/googleapis/type/date"           // built-in import
	_ "google.golang.org/genproto/googleapis/type/datetime"       // built-in import
	_ "google.golang.org/genproto/googleapis/type/dayofweek"      // built-in import
	_ "google.golang.org/genproto/googleapis/type/decimal"        // built-in import
	_ "google.golang.org/genproto/googleapis/type/expr"           // built-in import
	_ "google.golang.org/genproto/googleapis/type/fraction"       // built-in import
	_ "google.golang.org/genproto/googleapis/type/interval"       // built-in import
	_ "google.golang.org/genproto/googleapis/type/latlng"         // built-in import
	_ "google.golang.org/genproto/googleapis/type/localized_text" // built-in import
	_ "google.golang.org/genproto/googleapis/type/money"          // built-in import
	_ "google.golang.org/genproto/googleapis/type/month"          // built-in import
	_ "google.golang.org/genproto/googleapis/type/phone_number"   // built-in import
	_ "google.golang.org/genproto/googleapis/type/postaladdress"  // built-in import
	_ "google.golang.org/genproto/googleapis/type/quaternion"     // built-in import
	_ "google.golang.org/genproto/googleapis/type/timeofday"      // built-in import
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"
)

// These declarations match the files in Confluent's clients (Copyright Confluent Inc., Apache License 2.0).
const (
	confluentDecimal = `syntax = "proto3"; package confluent.type;
message Decimal { bytes value = 1; uint32 precision = 2; int32 scale = 3; }`
	confluentVariant = `syntax = "proto3"; package confluent.type;
message Variant { bytes metadata = 1; bytes value = 2; }`
	confluentMetaRules = `repeated Rule rules = 4; }
message Rule { string name = 1; string doc = 2; string expr = 3; string sql = 4; `
	confluentMeta = `syntax = "proto3"; package confluent; import "google/protobuf/descriptor.proto";
message Meta { string doc = 1; map<string, string> params = 2; repeated string tags = 3; ` + confluentMetaRules + `}
extend google.protobuf.FileOptions { Meta file_meta = 1088; }
extend google.protobuf.MessageOptions { Meta message_meta = 1088; }
extend google.protobuf.FieldOptions { Meta field_meta = 1088; }
extend google.protobuf.EnumOptions { Meta enum_meta = 1088; }
extend google.protobuf.EnumValueOptions { Meta enum_value_meta = 1088; }`
)

const (
	metaPath    = "confluent/meta.proto"
	variantPath = "confluent/type/variant.proto"
)

// builtinImport returns a file that clients import without registering it.
func builtinImport(path string) (result protocompile.SearchResult, err error) {
	switch {
	case path == metaPath:
		result.Source = strings.NewReader(confluentMeta)
	case path == "confluent/type/decimal.proto", path == "confluent/types/decimal.proto":
		result.Source = strings.NewReader(confluentDecimal)
	case path == variantPath:
		result.Source = strings.NewReader(confluentVariant)
	case strings.HasPrefix(path, "google/protobuf/"), strings.HasPrefix(path, "google/type/"):
		result.Desc, err = protoregistry.GlobalFiles.FindFileByPath(path)
	default:
		err = errors.New("add a reference named " + path)
	}
	return result, err
}

// maxImportPaths limits, for each file, the paths that consist of one of its imports and any number of public imports.
// Their number can be exponential. The libraries walk all of them, and the compiler does so for each type reference.
const maxImportPaths = 256

// maxPackageParts limits the scopes in which the compiler repeats that walk.
const maxPackageParts = 16

// importGraph holds the files of a schema by name.
type importGraph map[string]*descriptorpb.FileDescriptorProto

// checkPaths enforces maxImportPaths and maxPackageParts. A cycle of public imports has too many paths.
func (g importGraph) checkPaths() error {
	for _, file := range g {
		if strings.Count(file.GetPackage(), ".") >= maxPackageParts {
			return tooLarge(maxPackageParts, "parts in a package name")
		}
		ends := slices.Clone(file.Dependency) // the last file of each path
		for i := 0; i < len(ends); i++ {
			if len(ends) > maxImportPaths {
				return tooLarge(maxImportPaths, "imports, counting each path through public imports")
			}
			imported := g[ends[i]] // nil if it is built in or missing
			for _, index := range imported.GetPublicDependency() {
				if index < 0 || int(index) >= len(imported.Dependency) {
					return errors.New("invalid public import in " + ends[i])
				}
				ends = append(ends, imported.Dependency[index])
			}
		}
	}
	return nil
}
