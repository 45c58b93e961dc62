package dns

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/ovh/go-ovh/ovh"

	"github.com/tlspu/keel/core/dns01"
)

type ovhProvider struct{ client *ovh.Client }

type ovhRecord struct {
	FieldType string `json:"fieldType"`
	SubDomain string `json:"subDomain"`
	Target    string `json:"target"`
	TTL       int    `json:"ttl"`
}

func newOVH(_ context.Context, s dns01.Settings) (dns01.Provider, error) {
	err := s.Require("OVH_APPLICATION_KEY", "OVH_APPLICATION_SECRET", "OVH_CONSUMER_KEY")
	if err != nil {
		return nil, err
	}

	client, err := ovh.NewClient(
		cmp.Or(s["OVH_ENDPOINT"], "ovh-eu"),
		s["OVH_APPLICATION_KEY"],
		s["OVH_APPLICATION_SECRET"],
		s["OVH_CONSUMER_KEY"],
	)
	if err != nil {
		return nil, err
	}

	client.Timeout = 30 * time.Second // the library queries the server's clock without a context
	return ovhProvider{client}, nil
}

func ovhZone(r dns01.Record) string {
	return "/domain/zone/" + url.PathEscape(strings.TrimSuffix(r.Zone, "."))
}

func (p ovhProvider) Add(ctx context.Context, r dns01.Record) error {
	record := ovhRecord{
		FieldType: "TXT",
		SubDomain: r.Relative(),
		Target:    r.Value,
		TTL:       int(dns01.TTL.Seconds()),
	}
	if err := p.client.PostWithContext(ctx, ovhZone(r)+"/record", record, nil); err != nil {
		return err
	}

	return p.client.PostWithContext(ctx, ovhZone(r)+"/refresh", nil, nil)
}

func (p ovhProvider) Remove(ctx context.Context, r dns01.Record) error {
	search := ovhZone(r) + "/record?fieldType=TXT&subDomain=" + url.QueryEscape(r.Relative())

	var ids []int64
	if err := p.client.GetWithContext(ctx, search, &ids); err != nil {
		return err
	}

	for _, id := range ids {
		var found ovhRecord
		path := fmt.Sprintf("%s/record/%d", ovhZone(r), id)

		err := p.client.GetWithContext(ctx, path, &found)
		if err == nil && found.SubDomain == r.Relative() && strings.Trim(found.Target, `"`) == r.Value {
			err = p.client.DeleteWithContext(ctx, path, nil)
		}

		apiErr, ok := errors.AsType[*ovh.APIError](err)
		alreadyGone := ok && apiErr.Code == http.StatusNotFound
		if err != nil && !alreadyGone {
			return err
		}
	}

	// Publish the zone even if nothing was deleted, because an earlier process may have deleted the record without
	// publishing the change.
	return p.client.PostWithContext(ctx, ovhZone(r)+"/refresh", nil, nil)
}
