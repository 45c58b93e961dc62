package document

import (
	"strings"
	"testing"
)

func TestDecode_namesNoKeyThatMayBeTheRestOfASecret(t *testing.T) {
	for text, shown := range map[string]bool{"{value: a, hunter2: b}": true, "{value: a,hunter2}": false} {
		v, err := ReadOne([]byte(text))
		if err != nil {
			t.Fatal(err)
		}

		var into struct {
			Value     string `yaml:"value"`
			Sensitive bool   `yaml:"sensitive,omitempty"`
		}

		if err := (Decoder{}).Decode(v, &into).Err(); err == nil || strings.Contains(err.Error(), "hunter2") != shown {
			t.Errorf("%s: got %v", text, err)
		}
	}
}

func TestRead_quotesNoUnquotedPassword(t *testing.T) {
	for _, text := range []string{"a: *hunter2", "a: @hunter2"} {
		if _, err := Read([]byte(text)); err == nil || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v", text, err)
		}
	}
}

func TestMerger_quotesNoTag(t *testing.T) {
	for text, valid := range map[string]bool{"a: '!hunter2'": true, "a: !hunter2": false, "a: !hunter2 [b]": false} {
		v, err := ReadOne([]byte(text))
		if err != nil {
			t.Fatal(err)
		}

		var m merger

		m.value(v, nil)

		if err := m.problems.Err(); (err == nil) != valid || (err != nil && strings.Contains(err.Error(), "hunter2")) {
			t.Errorf("%s: got %v", text, err)
		}
	}
}

func TestDecode_suggestsNothingThatIsCloseToASecret(t *testing.T) {
	v, err := ReadOne([]byte("{passwort: a}"))
	if err != nil {
		t.Fatal(err)
	}

	var into struct {
		Password string `yaml:"password,omitempty"`
	}

	for _, secret := range []bool{false, true} {
		if err := (Decoder{Secret: secret}).Decode(v, &into).Err(); err == nil || strings.Contains(err.Error(), "did you mean") == secret {
			t.Errorf("secret: %t; got %v", secret, err)
		}
	}
}

func TestDecode_quotesNoPartOfASecret(t *testing.T) {
	for text, shownIfPublic := range map[string]bool{
		"pin4711: a":                     true,
		"data: {pin4711: a, pin4711: b}": true,
		"data: {pin 4711: [a]}":          true,
		"data: {pin4711=: [a]}":          true,
		"data: {pin/4711: [a]}":          true,
		"data: {pin: 4711}":              true,
		"data: {pin: 471100}":            false,
	} {
		v, err := ReadOne([]byte(text))
		if err != nil {
			t.Fatal(err)
		}

		for _, secret := range []bool{false, true} {
			var into struct {
				Data map[string]string `yaml:"data,omitempty"`
			}

			err := Decoder{Secret: secret}.Decode(v, &into).Err()
			if err == nil || strings.Contains(err.Error(), "4711") != (shownIfPublic && !secret) {
				t.Errorf("%s, secret: %t; got %v", text, secret, err)
			}
		}
	}
}
