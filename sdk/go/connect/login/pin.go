package login

import (
	"bytes"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"

	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/protocol/entry"
	"github.com/bizra/bizra/protocol/federation"
	"github.com/bizra/bizra/sdk/go/client"
	"github.com/bizra/bizra/sdk/go/connect"
	"github.com/bizra/bizra/sdk/wire"
)

// DocumentPath returns the path of the [Context.Document] file. Versions since the login are stored in the same
// directory as federation-1.json and so on.
func (c *Context) DocumentPath() string { return c.Path(fileDocument) }

func documentFileName(version int64) string { return fmt.Sprintf("federation-%d.json", version) }

// Document returns the pinned federation document: the one from the login, or its latest known successor. It works
// offline.
func (c *Context) Document() (*federation.Document, error) {
	if err := c.checkFinished(); err != nil {
		return nil, err
	}

	text, err := os.ReadFile(c.Path(fileDocument))
	if err != nil {
		return nil, fmt.Errorf("read federation document for context %s: %w", c.Name, err)
	}
	return federation.Parse(text)
}

// resetPin pins a document as the one from the login, and discards the adoptions that led from an earlier one.
func (c *Context) resetPin(document *federation.Document) error {
	if err := c.writeFile(fileAdoptions, nil); err != nil {
		return err
	}

	for _, file := range []string{documentFileName(document.Version), fileDocument} {
		if err := c.writeFile(file, document.Canonical()); err != nil {
			return err
		}
	}
	return nil
}

// Pin makes the context trust the federation document with a digest, which the user has from a trusted source. It is
// for a document that the light client cannot reach, as after a restart of the federation. version is the program
// version.
func (c *Context) Pin(ctx context.Context, digest [32]byte, version string) error {
	pinned, err := c.Document()
	if err != nil || pinned.Digest() == digest {
		return err
	}
	profile, err := c.Profile()
	if err != nil {
		return err
	}

	if profile.Document, err = fetchDocument(ctx, profile, digest, version); err != nil {
		return fmt.Errorf("get the federation document with digest %x from region %s: %w", digest, c.Region, err)
	}

	// An earlier document would make retired keys valid again.
	if profile.Document.Version <= pinned.Version {
		return fmt.Errorf("that federation document has version %d, but context %s already trusts version %d",
			profile.Document.Version, c.Name, pinned.Version)
	}
	if err := pinned.CheckRelated(profile.Document, c.Region); err != nil {
		return fmt.Errorf("that federation document does not belong to context %s: %w", c.Name, err)
	}
	return c.withLock(func() error { return c.Finish(profile) })
}

// fetchDocument downloads the federation document with the given digest from a voter, and checks that it matches.
func fetchDocument(
	ctx context.Context, profile *connect.Profile, digest [32]byte, version string,
) (*federation.Document, error) {
	conn, err := profile.Connect(connect.Options{Version: version, FailFast: true}) //nolint:contextcheck // it has none
	if err != nil {
		return nil, err
	}
	defer conn.Close()

	region, err := conn.Client(client.Config{RetriesMax: 2, Stale: true})
	if err != nil {
		return nil, err
	}
	text, err := region.DocumentText(ctx, hex.EncodeToString(digest[:]))
	if errors.Is(err, wire.ErrNotFound) {
		return nil, errors.New("it has no such document: check the digest, and that the region has been restarted")
	}
	if err != nil {
		return nil, err
	}

	if federation.DigestOf(text) != digest {
		return nil, errors.New("the node has sent a different document")
	}
	return federation.Parse(text)
}

// Confirm returns an error unless the digest identifies the pinned federation document or a successor with the required
// signatures. Because a single voter may be Byzantine, call Confirm before signing a change to a document obtained from
// a node or referencing that document in an invitation.
func (c *Context) Confirm(ctx context.Context, region certificate.Source, digest [32]byte) error {
	if c.hasPinned(digest) {
		return nil
	}
	if err := c.followDocuments(ctx, region); err != nil {
		return fmt.Errorf("verify the node's federation document: %w", err)
	}
	if !c.hasPinned(digest) {
		return fmt.Errorf("the node's federation document %.8x… is not a successor of the one in context %s: "+
			"it may have just changed, so try again. If the region was restored, run `bizra login --node MULTIADDR`",
			digest, c.Name)
	}
	return nil
}

func (c *Context) hasPinned(digest [32]byte) bool {
	pinned, err := c.Document()
	return err == nil && pinned.Digest() == digest
}

// followDocuments pins the successors of the pinned document that the light client verifies. Signatures of this
// region's voters and operators are not enough, because a verifier relies on a quorum of the regions.
func (c *Context) followDocuments(ctx context.Context, region certificate.Source) error {
	stored, err := c.readAdoptions()
	if err != nil {
		return err
	}
	light, err := c.newLightClient(stored)
	if err != nil {
		return err
	}

	pinnedVersion := light.Latest().Version
	followErr := light.Follow(ctx, region, math.MaxInt64)
	if errors.Is(followErr, wire.ErrNotFound) {
		followErr = nil
	}

	// A region that does not continue the pinned chain may have been restored from an older backup.
	if light.Latest().Version == pinnedVersion {
		if restored := light.FollowRestoredChain(ctx, region, math.MaxInt64); restored != nil {
			light = restored
			followErr = nil
		}
	}

	if errors.Is(followErr, entry.ErrRestart) {
		followErr = fmt.Errorf("%w, then run `bizra login --pin DIGEST`", followErr)
	}
	return errors.Join(followErr, c.withLock(func() error { return c.pinLatest(stored, light) }))
}

// readAdoptions returns the lines of fileAdoptions.
func (c *Context) readAdoptions() ([]byte, error) {
	lines, err := os.ReadFile(c.Path(fileAdoptions))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, fmt.Errorf("read federation documents for context %s: %w", c.Name, err)
	}
	return lines, nil
}

// newLightClient returns a client that has followed the stored adoptions from the document of the login.
func (c *Context) newLightClient(stored []byte) (*certificate.Client, error) {
	if err := c.checkFinished(); err != nil {
		return nil, err
	}

	light := certificate.NewClient(c.profile.Document)
	for line := range bytes.Lines(stored) {
		adoption, err := certificate.ParseAdoption(line)
		if err == nil {
			err = light.Adopt(adoption)
		}
		if err != nil {
			return nil, fmt.Errorf("%s is corrupt; log in again: %w", c.Path(fileAdoptions), err)
		}
	}
	return light, nil
}

// pinLatest stores a light client's documents and pins the latest. stored holds the adoptions with which the client
// started. It does nothing if another process has changed them since.
func (c *Context) pinLatest(stored []byte, light *certificate.Client) error {
	current, err := c.readAdoptions()
	if err != nil || !bytes.Equal(current, stored) || c.hasPinned(light.Latest().Digest()) {
		return err
	}

	var lines []byte
	for _, document := range light.Documents()[1:] {
		lines = append(document.Adoption().AppendCanonical(lines), '\n')
		if err := c.writeFile(documentFileName(document.Version), document.Canonical()); err != nil {
			return err
		}
	}

	// The adoptions come first. After a crash, the next call finds that their document is not pinned yet.
	if err := c.writeFile(fileAdoptions, lines); err != nil {
		return err
	}
	return c.writeFile(fileDocument, light.Latest().Canonical())
}
