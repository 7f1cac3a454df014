# The same LocalStack for those who have Docker:  docker compose -f localstack/compose.yaml up -d --wait
services:
  localstack:
    image: localstack/localstack:4.14.0
    ports:
      - "127.0.0.1:${PORT:-4566}:4566"
    environment:
      SERVICES: ${SERVICES:-ec2,s3,sts,iam}
      EAGER_SERVICE_LOADING: "1"
      DISABLE_EVENTS: "1"
      SKIP_SSL_CERT_DOWNLOAD: "1"
    volumes:
      # LocalStack runs what lies here inside its own process, before it takes requests.
      - ./ec2_like_aws.py:/etc/localstack/init/start.d/ec2_like_aws.py:ro
      - ./keep_request_body.py:/etc/localstack/init/start.d/keep_request_body.py:ro
    healthcheck:
      test: ["CMD", "curl", "-sf", "http://127.0.0.1:4566/_localstack/health"]
      interval: 1s
      timeout: 5s
      retries: 60
