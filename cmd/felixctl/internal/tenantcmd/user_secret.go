package tenantcmd

import (
	"context"
	"errors"
	"io"
	"net/http"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/felixlog/felix/admin/api/apitypes"
	"github.com/felixlog/felix/cmd/felixctl/internal/cli"
)

// secretFlags holds the flags of a command that generates a secret.
type secretFlags struct {
	file, keyPairFile string
	keyPair           bool
}

func addSecretFlags(cmd *cobra.Command) *secretFlags {
	f := new(secretFlags)
	cmd.Flags().StringVar(&f.file, "secret-out", "",
		"write the secret to this file, readable only by you; - means standard output, the default")
	cmd.Flags().BoolVar(&f.keyPair, "key-pair", false,
		"also print the key pair for SQS clients, as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	cmd.Flags().StringVar(&f.keyPairFile, "key-pair-out", "", "like --key-pair, but write the two lines to this file")
	return f
}

// requestSecret sends a request that generates a secret. It prints the secret and the key pair, or atomically replaces
// their files.
func (a *app) requestSecret(ctx context.Context, c *cli.ControlClient, path string, req any, f *secretFlags) error {
	secretFile, err := prepareSecretFile(f.file)
	if err != nil {
		return cli.UsageErrorf("--secret-out: %w", err)
	}
	defer secretFile.discard()
	keyPairFile, err := prepareSecretFile(f.keyPairFile)
	if err != nil {
		return cli.UsageErrorf("--key-pair-out: %w", err)
	}
	defer keyPairFile.discard()
	if secretFile != nil && keyPairFile != nil && filepath.Clean(f.file) == filepath.Clean(f.keyPairFile) {
		return cli.UsageErrorf("--secret-out and --key-pair-out must name different files")
	}
	if f.keyPair || f.keyPairFile != "" {
		path += "?key_pair=true"
	}
	var out apitypes.UserSecret
	if err := c.Do(ctx, http.MethodPost, path, req, &out); err != nil {
		return err
	}
	// What cannot be written is printed, because this is the only copy.
	result := secretResult{Name: out.Name, Secret: out.Secret, KeyPair: out.KeyPair}
	var secretErr, keyPairErr error
	if secretFile != nil {
		if secretErr = secretFile.write(out.Secret); secretErr == nil {
			result.Secret, result.SecretFile = "", f.file
		}
	}
	if keyPairFile != nil {
		if keyPairErr = keyPairFile.write(out.KeyPair.Environment()); keyPairErr == nil {
			result.KeyPair, result.KeyPairFile = nil, f.keyPairFile
		}
	}
	return errors.Join(secretErr, keyPairErr, a.printSecret(&result))
}

// secretResult has each part of a new secret, or else the file that has it.
type secretResult struct {
	Name        string            `json:"name"`
	Secret      string            `json:"secret,omitempty"`
	SecretFile  string            `json:"secret_file,omitempty"`
	KeyPair     *apitypes.KeyPair `json:"key_pair,omitempty"`
	KeyPairFile string            `json:"key_pair_file,omitempty"`
}

func (a *app) printSecret(r *secretResult) error {
	line := r.Secret
	if line == "" {
		line = "wrote the secret of user " + r.Name + " to " + r.SecretFile
	}
	if err := a.PrintDone(r, "%s", line); err != nil || a.WantsJSON() {
		return err
	}
	if r.KeyPairFile != "" {
		a.Infof("wrote the key pair of user %s to %s", r.Name, r.KeyPairFile)
	}
	_, err := io.WriteString(a.Proc.Out, r.KeyPair.Environment())
	return err
}
