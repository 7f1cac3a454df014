"""Tests how the gateway evaluates a policy's conditions."""

import unittest

import iam

INTERFACE = "arn:aws:ec2:eu-west-1:1:network-interface/"
CONDITION = {
    "StringEquals": {"aws:ResourceTag/cluster": "web"},
    "StringEqualsIfExists": {"aws:ResourceAccount": "${aws:PrincipalAccount}"},
}


def allows(*interfaces, condition=CONDITION, account="1"):
    def context(arn, key):
        tag = {"own": "web", "foreign": "shop"}.get(arn.removeprefix(INTERFACE))
        return {"aws:ResourceTag/cluster": tag, "aws:ResourceAccount": account, "aws:PrincipalAccount": "1"}[key]

    statement = {"Effect": "Allow", "Action": "ec2:Move", "Resource": f"{INTERFACE}*", "Condition": condition}
    return iam.allows([{"Statement": [statement]}], "ec2:Move", [INTERFACE + name for name in interfaces], context)


class Conditions(unittest.TestCase):
    def test_every_resource_needs_the_tag(self):
        self.assertTrue(allows("own"))
        self.assertFalse(allows("own", "untagged"))
        self.assertFalse(allows("foreign"))

    def test_a_call_without_resources_needs_a_statement_for_all(self):
        self.assertFalse(allows())

    def test_if_exists_compares_only_a_key_that_is_present(self):
        self.assertTrue(allows("own", account=None))
        self.assertFalse(allows("own", account="2"))

    def test_an_unknown_operator_is_an_error(self):
        with self.assertRaises(NotImplementedError):
            allows("own", condition={"StringNotEquals": {"aws:ResourceAccount": "2"}})
