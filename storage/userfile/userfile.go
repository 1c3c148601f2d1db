// Package userfile reads and writes user-specified files. All reads are bounded. Errors suggest a fix and identify the
// file's actual type if the wrong file was supplied.
package userfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"

	"github.com/bizra/bizra/internal/durable"
	"github.com/bizra/bizra/internal/usertext"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/protocol/federation"
)

// Read returns the text in a regular file, which may have bytesMax bytes once [usertext] has decoded it. what names its
// kind, and hint says how to get one if it is missing.
func Read(path string, bytesMax int64, what, hint string) ([]byte, error) {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("file %s not found: %s", path, hint)
	}
	if err == nil && !info.Mode().IsRegular() {
		return nil, fmt.Errorf("%s is not a file: specify the path to the %s", path, what)
	}

	f, err := os.Open(path) //nolint:gosec // the person named it
	if err != nil {
		return nil, fmt.Errorf("read the %s: %w", what, err)
	}
	defer f.Close()
	return ReadAll(f, path, bytesMax, what)
}

// ReadAll is [Read] for an open file, such as standard input.
func ReadAll(in io.Reader, path string, bytesMax int64, what string) ([]byte, error) {
	text, err := io.ReadAll(io.LimitReader(usertext.NewReader(in), bytesMax+1))
	if err != nil {
		return nil, fmt.Errorf("read the %s: %w", what, err)
	}
	if int64(len(text)) > bytesMax {
		return nil, fmt.Errorf("%s exceeds the limit of %d bytes for a %s", path, bytesMax, what)
	}
	return text, nil
}

// ReadDocument reads and checks a federation document.
func ReadDocument(path string) (*federation.Document, error) { return readDocument(path, false) }

// ReadDocumentOrHeader is [ReadDocument] for a verifier of bundles, which needs no constitution.
func ReadDocumentOrHeader(path string) (*federation.Document, error) { return readDocument(path, true) }

func readDocument(path string, acceptsHeader bool) (*federation.Document, error) {
	text, err := Read(path, federation.DocumentBytesMax, Document,
		"run `bizra federation show --json` to print a node's federation document")
	if err != nil {
		return nil, err
	}

	header, err := federation.ParseHeader(text)
	if err == nil && acceptsHeader {
		return header, nil
	}
	if err == nil {
		return nil, fmt.Errorf("%s is only the header of a federation document, without its constitution: "+
			"run `bizra federation show --json` to print a whole one", path)
	}

	d, err := federation.Parse(text)
	if err != nil && IsReformatted(text, isDocument) {
		return nil, fmt.Errorf("%s is not a valid federation document: %w", path, ErrReformatted)
	}
	if err != nil {
		return nil, ParseError(path, text, Document, fmt.Errorf("%s: %w", path, err))
	}
	return d, nil
}

func isDocument(text []byte) bool {
	_, err := federation.Parse(text)
	return err == nil
}

// WriteDocument writes a federation document to a new file that everybody may read.
func WriteDocument(path string, doc *federation.Document) error {
	err := durable.Create(path, append(doc.Canonical(), '\n'), 0o644)
	if errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s already exists: delete it or choose another file", path)
	}
	return err
}

// SaveKey writes a secret key to a new file.
func SaveKey(key *pci.PrivateKey, path string) error {
	err := key.Save(path)
	switch {
	case errors.Is(err, fs.ErrExist):
		return fmt.Errorf(
			"%s already exists: choose another name, or move the file if you no longer need it",
			path)
	case errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("the parent directory of %s does not exist: create it first (%w)", path, err)
	}
	return err
}
