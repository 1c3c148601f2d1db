package snapshot

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/bizra/bizra/fsm"
	"github.com/bizra/bizra/fsm/store"
	"github.com/bizra/bizra/protocol/certificate"
)

// ErrUntrusted is returned, together with [ErrInvalid], if the light client rejects the certificate of a file.
var ErrUntrusted = errors.New("snapshot certificate is not trusted")

// feedBatchBytes is the size of the batches that [Feed] reads.
const feedBatchBytes = 1 << 20

// Import starts importing an untrusted snapshot file, like [ImportWith]. It verifies the file's signatures starting
// from cfg.Own, the federation document that the node trusts.
func Import(ctx context.Context, st store.Store, cfg fsm.Config, file io.Reader) (*fsm.Import, error) {
	if cfg.Own == nil {
		return nil, errors.New("import snapshot: no federation document to verify it against")
	}
	return ImportWith(ctx, certificate.NewClient(cfg.Own), st, cfg, file)
}

// ImportWith starts importing an untrusted snapshot file into an empty store; use [Feed] to add the ledger's recent
// entries. It writes nothing until the light client has verified the file's certificate. After an error, such as
// [ErrInvalid], discard the store.
func ImportWith(
	ctx context.Context, client *certificate.Client, st store.Store, cfg fsm.Config, file io.Reader,
) (*fsm.Import, error) {
	r := newFrameReader(file)
	info, verified, err := r.verifyHeader(ctx, client)
	if err != nil {
		return nil, err
	}

	imp, err := fsm.BeginImport(ctx, st, cfg, verified.Note(), info.checkpointNumber, r.yieldRecords)
	if err != nil {
		return nil, err
	}

	// The signatures do not cover the header's claim of which entries the import needs, so compare it with the verified
	// state.
	if want, _ := imp.Next(); want.First != info.First() {
		return nil, fmt.Errorf("%w: starts at entry %d, expected %d", ErrInvalid, info.First(), want.First)
	}
	return imp, nil
}

// Verify verifies the certificate of a snapshot file, its checkpoint signed by a quorum of regions, without reading its
// records. The light client first adopts the file's later federation documents, which may have new keys. The error is
// [ErrInvalid] if the file is rejected.
func Verify(ctx context.Context, client *certificate.Client, file io.Reader) (certificate.Verified, error) {
	_, verified, err := newFrameReader(file).verifyHeader(ctx, client)
	return verified, err
}

// VerifyState is [Verify], and also compares the file's records with the certified state. scratch is an empty store.
// readEntry must read the ledger that the certificate covers.
func VerifyState(
	ctx context.Context, client *certificate.Client, scratch store.Store, file io.Reader, readEntry fsm.EntryFunc,
) error {
	r := newFrameReader(file)
	info, verified, err := r.verifyHeader(ctx, client)
	if err != nil {
		return err
	}

	cfg := fsm.Config{Region: info.Region()}
	first, err := fsm.CheckSnapshot(ctx, scratch, cfg, verified.Note(), r.yieldRecords, readEntry)
	if err == nil && first != info.First() {
		err = fmt.Errorf("%w: starts at entry %d, expected %d", ErrInvalid, info.First(), first)
	}
	return err
}

// verifyHeader reads a snapshot file up to its first record, and verifies its certificate. The file's federation
// documents first bring the light client up to the keys that signed it.
func (r *frameReader) verifyHeader(
	ctx context.Context, client *certificate.Client,
) (Info, certificate.Verified, error) {
	info, err := r.readHeader()
	if err == nil {
		err = r.followAdoptions(ctx, client, info.Document)
	}
	if err != nil {
		return info, certificate.Verified{}, err
	}

	verified, err := client.Verify(info.Certificate)
	if err != nil {
		return info, verified, fmt.Errorf("%w: %w: %w", ErrInvalid, ErrUntrusted, err)
	}
	return info, verified, nil
}

// followAdoptions reads the adoption frames, each of which has a federation document with the signatures that made it
// active. It stops at the first frame of another kind. The light client verifies and adopts the documents that are
// later than its own. They must be in ascending order and not exceed version, under which the file's checkpoint was
// signed.
func (r *frameReader) followAdoptions(ctx context.Context, client *certificate.Client, version int64) error {
	for previous := int64(0); ; {
		if err := errors.Join(r.readFrame(), ctx.Err()); err != nil || r.kind != frameAdoption {
			return err
		}

		adoption, err := certificate.ParseAdoption(r.value)
		switch {
		case err != nil:
		case adoption.Version <= previous || adoption.Version > version:
			err = fmt.Errorf("version %d is out of order", adoption.Version)
		case adoption.Version > client.Latest().Version:
			err = client.Adopt(adoption)
		}
		if err != nil {
			return fmt.Errorf("%w: %w: federation document chain: %w", ErrInvalid, ErrUntrusted, err)
		}
		previous = adoption.Version
	}
}

// Verify verifies that a quorum of regions has signed the checkpoint of the directory's snapshot at the given ledger
// size; see [Verify].
func (d *Dir) Verify(ctx context.Context, size int64, client *certificate.Client) error {
	file, err := d.Open(size)
	if err != nil {
		return err
	}
	_, err = Verify(ctx, client, file)
	return errors.Join(err, file.Close())
}

// Feed completes a snapshot import: it reads all batches of hashes and entries that imp still needs from source, and
// then finishes it.
func Feed(ctx context.Context, imp *fsm.Import, source fsm.BatchSource, progress fsm.Progress) error {
	for {
		want, more := imp.Next()
		if !more {
			return imp.Finish(ctx, progress)
		}

		batch, err := fsm.ReadBatch(source, want, feedBatchBytes)
		if err := errors.Join(err, ctx.Err()); err != nil {
			return err
		}
		if err := imp.Add(batch); err != nil {
			return err
		}

		done, total := imp.Progress()
		progress("import", done, total)
	}
}
