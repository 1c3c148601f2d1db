// Package trust loads the trusted federation document, from --federation or the login's pinned copy, and formats the
// results of verifying against it.
//
// It reads only local files and never fetches the document from a node.
package trust

import (
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"github.com/bizra/bizra/agent/homedir"
	"github.com/bizra/bizra/cmd/bizra/internal/target"
	"github.com/bizra/bizra/internal/format"
	"github.com/bizra/bizra/node/datadir"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/storage/userfile"
)

// DocumentPath returns the file in --federation, otherwise that of the context's pinned document, otherwise "". It
// needs no network. The login of `bizra dev` does not count, because the user has never chosen to trust it.
func DocumentPath(cmd *cobra.Command, flagValue string) (string, error) {
	if flagValue != "" || target.ChoiceOf(cmd).DevLogin != "" {
		return flagValue, nil
	}

	mine, err := target.Login(cmd)
	if mine == nil {
		return "", err
	}
	_, err = mine.Document()
	return mine.DocumentPath(), err
}

// Document reads the file of [DocumentPath]. If there is none, it returns nil.
func Document(cmd *cobra.Command, flagValue string) (*federation.Document, error) {
	path, err := DocumentPath(cmd, flagValue)
	if err != nil {
		return nil, err
	}
	return ReadDocument(path)
}

// ReadDocument reads the document in --federation. Without the flag, it returns nil.
func ReadDocument(path string) (*federation.Document, error) {
	if path != "" {
		return userfile.ReadDocument(path)
	}
	return nil, nil //nolint:nilnil // the user trusts the node
}

// AddPinFlag adds --pin, the digest that a federation document must have.
func AddPinFlag(cmd *cobra.Command, pin *string) {
	cmd.Flags().StringVar(pin, "pin", "", "expected digest of the federation document, from a trusted source")
}

// CheckPin returns an error unless pin is empty, or is the digest of d.
func CheckPin(pin string, d *federation.Document) error {
	if got := fmt.Sprintf("%x", d.Digest()); pin != "" && pin != got {
		return fmt.Errorf("federation document does not match the trusted digest: got %s (version %d), expected %s",
			got, d.Version, pin)
	}
	return nil
}

// SameSourceWarning warns of a check with a document that comes from the same source as the bundle.
const SameSourceWarning = "The federation document comes from the same source as the bundle, so that source could " +
	"forge both. Compare its digest with one from a trusted source."

// VerifyCommands returns the commands that check a bundle against a federation document. If no file nearby has the
// document, the first one saves it, and there is a warning. doc is nil if it is not known. node is the option --node,
// or "".
func VerifyCommands(path string, doc *federation.Document, node string) (commands []string, warning string) {
	verify := "bizra verify " + format.Shell(path) + " --federation "
	file := "federation-of-node.json"
	if doc != nil {
		if found := FindDocument(doc); found != "" {
			return []string{verify + format.Path(found)}, ""
		}
		file = fmt.Sprintf("federation-%.4x.json", doc.Digest()) // so that it replaces no other document
	}
	return []string{"bizra federation show --json" + node + " > " + file, verify + file}, SameSourceWarning
}

// FindDocument returns a file with a document in the current directory, in bizra's home, in the directory of `bizra
// dev` or one level below them, or "".
func FindDocument(doc *federation.Document) string {
	dirs := []string{"."}
	if h, err := homedir.Find(); err == nil {
		dirs = append(dirs, string(h))
	}
	if user, err := os.UserHomeDir(); err == nil {
		dirs = append(dirs, filepath.Join(user, homedir.DevDir))
	}

	for _, dir := range dirs {
		below, _ := fs.Glob(os.DirFS(dir), "*/"+datadir.FileDocument) // the pattern is valid
		for _, name := range append([]string{datadir.FileDocument}, below...) {
			if d, err := userfile.ReadDocument(filepath.Join(dir, name)); err == nil && d.Digest() == doc.Digest() {
				return filepath.Join(dir, name)
			}
		}
	}

	return ""
}
