package connector

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/aws"

	"github.com/felixlog/felix/internal/objectstore"
	"github.com/felixlog/felix/metadata/mirrorsource"
)

// iamLogin implements AWS_MSK_IAM, in which a client sends a request with AWS Signature Version 4.
// See https://github.com/aws/aws-msk-iam-auth.
type iamLogin struct{ credentials *objectstore.AWSCredentials }

func newIAMLogin(environ []string) (login, error) {
	// The name of the role's session is part of the principal, which must not change when a connection authenticates
	// again.
	credentials, err := objectstore.NewAWSCredentials(slices.Concat([]string{"AWS_ROLE_SESSION_NAME=felix"}, environ))
	return iamLogin{credentials}, err
}

func (iamLogin) Name() string { return mirrorsource.AWSMSKIAM }

func (l iamLogin) Authenticate(ctx context.Context, addr string) (sasl.Session, []byte, error) {
	keyCtx, cancel := context.WithTimeout(ctx, tokenTimeout)
	defer cancel()
	key, err := l.credentials.Get(keyCtx)
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		return nil, nil,
			credentialError("the source of AWS credentials, such as STS, did not respond in time: check the network")
	}
	if err != nil {
		return nil, nil, credentialError(fmt.Sprintf("%v: check the AWS role or key", err))
	}
	auth := aws.Auth{AccessKey: key.ID, SecretKey: key.Secret, SessionToken: key.SessionToken, UserAgent: "felix"}
	session, message, err := auth.AsManagedStreamingIAMMechanism().Authenticate(ctx, addr)
	if err != nil {
		return nil, nil, credentialError(fmt.Sprintf("%v: set AWS_REGION", err))
	}
	return session, message, nil
}

func (l iamLogin) rejected() string {
	return l.credentials.Describe() + ": check that its IAM policy allows kafka-cluster:Connect on this cluster"
}
