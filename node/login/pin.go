package login

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/certificate"
	"github.com/bizra/bizra/fsm/federation"
	"github.com/bizra/bizra/pci"
	"github.com/bizra/bizra/sdk/go/client"
)

// DocumentPath returns the file of [Context.Document]. The versions since the login are beside it, as
// federation-1.json and so on.
func (c *Context) DocumentPath() string { return c.Path(fileDocument) }

func fileOfVersion(version int64) string { return fmt.Sprintf("federation-%d.json", version) }

// Document returns the pinned federation document: that of the login, or its newest known successor. It needs no
// network.
func (c *Context) Document() (*federation.Document, error) { return c.readDocument(fileDocument) }

func (c *Context) readDocument(file string) (*federation.Document, error) {
	if err := c.checkFinished(); err != nil {
		return nil, err
	}

	text, err := os.ReadFile(c.Path(file))
	if err != nil {
		return nil, fmt.Errorf("read the document of context %s: %w", c.Name, err)
	}
	return federation.Parse(text)
}

func (c *Context) pin(document *federation.Document) error {
	if err := c.write(fileOfVersion(document.Version), document.Canonical()); err != nil {
		return err
	}
	return c.write(fileDocument, document.Canonical())
}

// Confirm returns an error unless a digest is that of the pinned document, or of a successor with the signatures that
// it needs. Call it before you sign a change of a node's document, or name that in an invitation: one voter may lie.
func (c *Context) Confirm(ctx context.Context, region *client.Client, digest [32]byte) error {
	if c.hasPinned(digest) {
		return nil
	}
	if err := c.follow(ctx, region); err != nil {
		return fmt.Errorf("verify the node's federation document: %w", err)
	}
	if !c.hasPinned(digest) {
		return fmt.Errorf("the node shows the federation document %.8x…, which does not follow that of context %s: "+
			"try again, as it may just have changed. If the region was restored, run `bizra login --node MULTIADDR`",
			digest, c.Name)
	}
	return nil
}

func (c *Context) hasPinned(digest [32]byte) bool {
	pinned, err := c.Document()
	return err == nil && pinned.Digest() == digest
}

// follow pins the successors of the pinned document. Each needs the same signatures as in a bundle. The word of the
// region's voters and operators is not enough, because a verifier relies on a quorum of the regions.
func (c *Context) follow(ctx context.Context, region *client.Client) error {
	first, err := c.readDocument(fileFirstDocument)
	if err != nil {
		return err
	}
	was, err := c.Document()
	if err != nil {
		return err
	}

	// Whether a region may remove another depends on the change before, so the chain must see that one again.
	if was.Version > first.Version {
		if was, err = c.readDocument(fileOfVersion(was.Version - 1)); err != nil {
			return err
		}
	}

	var chain certificate.Chain
	for {
		text, err := region.AdoptionText(ctx, was.Version+1)
		if errors.Is(err, client.ErrNotFound) {
			return nil
		}
		if err != nil {
			return err
		}

		if was, err = successor(&chain, first, was, text); err != nil {
			return err
		}
		if err := c.locked(func() error { return c.advance(was) }); err != nil {
			return err
		}
	}
}

// successor verifies the text of an adoption, and returns the document that it puts in force after was.
func successor(chain *certificate.Chain, first, was *federation.Document, text []byte) (*federation.Document, error) {
	value, err := pci.Parse(text, pci.Limits{BytesMax: 2 * federation.DocumentBytesMax, DepthMax: 2 * pci.DepthMax})
	if err != nil {
		return nil, err
	}
	return chain.Next(first, was, new(fsm.ReadAdoption(pci.ReadObject(value))))
}

// advance pins a verified document, unless another process has come at least as far.
func (c *Context) advance(next *federation.Document) error {
	pinned, err := c.Document()
	if err != nil || pinned.Version >= next.Version {
		return err
	}
	if next.Previous != pinned.Digest() {
		return fmt.Errorf("the region has another version %d: if it was restored from a backup, "+
			"run `bizra login --node MULTIADDR` with one of its voters", pinned.Version)
	}
	return c.pin(next)
}
