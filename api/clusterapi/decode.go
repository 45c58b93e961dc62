package clusterapi

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
)

// An agent decodes every message from a control plane strictly. The control plane is supposed to withhold the fields
// that the agent's capability version does not cover. If it fails to do so, strict decoding ensures that the agent does
// not silently ignore a field.

// UnmarshalJSON decodes an Update, and rejects unknown fields. An unknown field in an assigned jail
// or Ingress is not an error: the agent only leaves that one object unchanged.
func (u *Update) UnmarshalJSON(data []byte) error {
	type plain Update

	return decodeStrictly(data, (*plain)(u))
}

// UnmarshalJSON marks an assignment as Withheld if it has a field that this build does not know. The agent then leaves
// the jail as it is.
func (a *Assignment) UnmarshalJSON(data []byte) error {
	type plain Assignment

	err := decodeStrictly(data, (*plain)(a))
	if unknown, ok := errors.AsType[*UnknownFieldError](err); ok {
		*a = Assignment{Generation: a.Generation, Withheld: unknown.Error()}
		return nil
	}

	return err
}

// UnmarshalJSON marks an assignment as Withheld if it has a field that this build does not know. The agent then leaves
// the Ingress as it is.
func (a *IngressAssignment) UnmarshalJSON(data []byte) error {
	type plain IngressAssignment

	err := decodeStrictly(data, (*plain)(a))
	if unknown, ok := errors.AsType[*UnknownFieldError](err); ok {
		*a = IngressAssignment{Generation: a.Generation, Withheld: unknown.Error()}
		return nil
	}

	return err
}

// An UnknownFieldError reports a message from a control plane that is newer than this agent.
type UnknownFieldError struct {
	Field string // the JSON key of the field, without the path to it
}

func (e *UnknownFieldError) Error() string {
	return fmt.Sprintf("the agent is too old for the field %s: upgrade Keel on its node", e.Field)
}

// decodeStrictly decodes JSON, and returns an *UnknownFieldError if the data has an unknown field. The known fields are
// filled in even then.
func decodeStrictly(data []byte, into any) error {
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.DisallowUnknownFields()

	strictErr := decoder.Decode(into)
	if strictErr == nil {
		return nil
	}

	if err := json.Unmarshal(data, into); err != nil {
		return err
	}

	// encoding/json has no type for this error, and only names the field in its text.
	field := strings.TrimPrefix(strictErr.Error(), "json: unknown field ")

	return &UnknownFieldError{Field: strings.Trim(field, `"`)}
}
