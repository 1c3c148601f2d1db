package models

import (
	"testing"
)

func TestEndpoint(t *testing.T) {
	for base, want := range map[string][2]string{ // before /responses, and before /messages
		"":                      {"/v1", "/v1"},
		"/":                     {"/v1", "/v1"},
		"/api/v1/":              {"/api/v1", "/api/v1"},
		"/api/paas/v4":          {"/api/paas/v4", "/api/paas/v4/v1"},
		"/v1beta/openai/":       {"/v1beta/openai", "/v1beta/openai/v1"},
		"/v1/account/anthropic": {"/v1/account/anthropic", "/v1/account/anthropic/v1"},
		"/a%2Fb?next=/v1":       {"/a%2Fb", "/a%2Fb/v1"},
	} {
		for i, api := range []string{"responses", "messages"} {
			backend := &Backend{URL: "https://v1" + base}
			if got, want := backend.Endpoint(api, "/v1/"+api), "https://v1"+want[i]+"/"+api; got != want {
				t.Errorf("%s gives %s, want %s", backend.URL, got, want)
			}
		}
	}
}

func TestEndpoint_OmitsVersionAtRoot(t *testing.T) {
	backend := &Backend{URL: "https://host", APIAtRoot: true}
	for api, want := range map[string]string{"embeddings": "/embeddings", "messages": "/v1/messages"} {
		if got := backend.Endpoint(api, "/v1/"+api); got != backend.URL+want {
			t.Errorf("the %s API is at %s, want the path %s", api, got, want)
		}
	}
}
