package jail

import (
	"reflect"
	"testing"
)

func TestWithProtectionOf(t *testing.T) {
	login := AccessRule{BasicAuth: &BasicAuth{Secret: "team"}}
	admin := AccessRule{Prefix: "/admin", BasicAuth: &BasicAuth{Secret: "admins"}}
	from := func(networks ...string) AccessRule { return AccessRule{AllowedNetworks: networks} }
	with := func(rules ...AccessRule) IngressSpec { return IngressSpec{Access: rules} }

	behindProxy := with(from("10.0.0.0/8"))
	behindProxy.TrustedProxies = []string{"10.0.0.1"}

	for name, tt := range map[string]struct{ previous, release, want IngressSpec }{
		"no rules":             {with(), with(), with()},
		"an added login":       {with(), with(login), with(login)},
		"a removed login":      {with(login), with(), with(login)},
		"another prefix":       {with(admin), with(login), with(admin, login)},
		"a narrower list":      {with(from("10.0.0.0/8")), with(from("10.1.0.0/16")), with(from("10.1.0.0/16"))},
		"a wider list":         {with(from("10.1.0.0/16")), with(from("10.0.0.0/8", "::1")), with(from("10.1.0.0/16"))},
		"another list":         {with(from("10.0.0.1")), with(from("10.0.0.2")), with(from("10.0.0.2"))},
		"a login for a list":   {with(from("::1")), with(login), with(AccessRule{AllowedNetworks: []string{"::1"}, BasicAuth: login.BasicAuth})},
		"a proxy in the list":  {with(from("10.0.0.0/8")), behindProxy, behindProxy},
		"a login beside HTTPS": {IngressSpec{Protocol: HTTP}, with(login), with(login)},
	} {
		got, differs := tt.previous.WithProtectionOf(tt.release)
		if !reflect.DeepEqual(got, tt.want) || differs == reflect.DeepEqual(tt.previous, tt.want) {
			t.Errorf("%s: got %+v, %t, want %+v", name, got, differs, tt.want)
		}
	}
}
