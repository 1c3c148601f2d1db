package client

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"

	"github.com/bizra/bizra/protocol/attachment"
	"github.com/bizra/bizra/protocol/certificate"
	"github.com/bizra/bizra/sdk/wire"
)

// AttachmentsForBundle returns the region as the source of [certificate.Bundle.AddArguments]:
//
//	err := bundle.AddArguments(region.AttachmentsForBundle(ctx))
//
// Only voters have attachments, and only readers get them. Otherwise the error matches [certificate.ErrLeftOut].
func (c *Client) AttachmentsForBundle(ctx context.Context) certificate.AttachmentsFunc {
	return func(index int64) ([]attachment.Text, error) {
		texts, err := c.Attachments(ctx, strconv.FormatInt(index, 10), "")
		problem, answered := errors.AsType[*wire.Problem](err)
		if !answered {
			return texts, err
		}

		switch problem.Status {
		case http.StatusUnauthorized, http.StatusForbidden, http.StatusGone, http.StatusServiceUnavailable:
			return nil, fmt.Errorf("%w, because the node says: %s", certificate.ErrLeftOut, problem.Detail)
		default:
			return nil, err
		}
	}
}
