package api

import (
	"encoding/json"
	"net/http"
	"strconv"

	"github.com/bizra/bizra/protocol/entry"
)

// adoption returns a version of the document in the form that it has in a bundle. Logins follow these.
func adoption(v view, a args) (text json.RawMessage, err error) {
	version, _ := strconv.ParseInt(a["id"], 10, 64) // no document has a version that is out of range
	err = v.Documents().Adoptions(func(adopted *entry.Adoption) bool {
		if adopted.Version == version {
			text = adopted.AppendCanonical(nil)
		}
		return adopted.Version > version
	})
	if err == nil && text == nil {
		return nil, failf(http.StatusNotFound, "This region has not adopted version %d of the federation document.",
			version)
	}
	return text, err
}
